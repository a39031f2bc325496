use alloc::borrow::ToOwned;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::net::IpAddr;
use core::time::Duration;

use arc_swap::Guard;
use voussoir_core::{Nanos, Outcome};

use crate::backend::{Backend, BackendStatus};
use crate::error::{NoBackend, UnknownBackend};
use crate::handle::BackendHandle;
use crate::health::Health;
use crate::pick::Pick;
use crate::plan::Plan;
use crate::shared::{Shared, find};
use crate::state::BackendState;

/// A load balancer: it picks a backend for each call and keeps track of their health.
///
/// Clones are cheap and share everything. All methods can be called from any thread, and also from
/// observers, from `accepts` closures, and from destructors.
///
/// ```
/// use voussoir_balance::{Algorithm, Backend, Balancer, Outcome};
///
/// let balancer = Balancer::builder(Algorithm::RoundRobin)
///     .backends(["a", "b", "c"].map(|id| Backend::new(id, ())))
///     .build()?;
///
/// for _ in 0..3 {
///     balancer.report("b", Outcome::Failure)?; // three failed health checks
/// }
/// let picked = [(); 4].map(|()| balancer.pick().unwrap().id().to_owned());
/// assert_eq!(picked, ["a", "c", "a", "c"]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Balancer<T> {
    shared: Arc<Shared<T>>,
}

impl<T> Balancer<T> {
    pub(crate) fn new(shared: Shared<T>) -> Self {
        Self { shared: Arc::new(shared) }
    }

    /// Picks a backend for a call that begins now.
    ///
    /// # Errors
    ///
    /// Returns [`NoBackend`] if no backend is available.
    #[inline]
    pub fn pick(&self) -> Result<Pick<T>, NoBackend> {
        self.pick_if(|_| true)
    }

    /// Picks a backend other than those in `tried`, for example to retry a failed call.
    ///
    /// # Errors
    ///
    /// Returns [`NoBackend`] if no other backend is available.
    pub fn pick_excluding(&self, tried: &[&str]) -> Result<Pick<T>, NoBackend> {
        self.pick_if(|backend| !tried.contains(&backend.id()))
    }

    /// Picks a backend that `accepts` accepts, for example one whose circuit breaker is closed.
    ///
    /// If all backends of a priority or zone are rejected, the next priority or zone is used.
    ///
    /// # Errors
    ///
    /// Returns [`NoBackend`] if no accepted backend is available. To never refuse a call because of
    /// `accepts`, continue with `.or_else(|_| balancer.pick())`.
    #[inline]
    pub fn pick_if(&self, accepts: impl Fn(&Backend<T>) -> bool) -> Result<Pick<T>, NoBackend> {
        self.pick_by(|plan, now| plan.choose(now, &self.shared.random, &accepts))
    }

    /// Picks the same backend for each call of a client, if the algorithm is
    /// [`IpHash`](crate::Algorithm::IpHash). Otherwise works like [`pick`](Self::pick).
    ///
    /// Follows nginx: priorities and zones do not matter, only the first three octets of an IPv4
    /// address count, and a mapped IPv4 address is hashed as IPv6. To hash it as IPv4, pass
    /// [`ip.to_canonical()`](IpAddr::to_canonical).
    ///
    /// ```
    /// use voussoir_balance::{Algorithm, Backend, Balancer};
    ///
    /// let balancer = Balancer::builder(Algorithm::IpHash)
    ///     .backends(["a", "b", "c"].map(|id| Backend::new(id, ())))
    ///     .build()?;
    /// let one = balancer.pick_for_ip("192.0.2.7".parse()?)?;
    /// let same = balancer.pick_for_ip("192.0.2.99".parse()?)?;
    /// assert_eq!(one.id(), same.id());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`NoBackend`] if no backend is available.
    pub fn pick_for_ip(&self, ip: IpAddr) -> Result<Pick<T>, NoBackend> {
        self.pick_for_ip_if(ip, |_| true)
    }

    /// Like [`pick_for_ip`](Self::pick_for_ip), but only picks a backend that `accepts` accepts.
    ///
    /// # Errors
    ///
    /// Returns [`NoBackend`] if no accepted backend is available.
    pub fn pick_for_ip_if(
        &self,
        ip: IpAddr,
        accepts: impl Fn(&Backend<T>) -> bool,
    ) -> Result<Pick<T>, NoBackend> {
        self.pick_by(|plan, now| plan.choose_for_ip(ip, now, &self.shared.random, &accepts))
    }

    /// Picks the first available backend of a list of ids, such as the replicas of a key from a hash
    /// ring. Skips unknown ids.
    ///
    /// With [`load_bound`](crate::BalancerBuilder::load_bound), picks the first backend that is below
    /// its bound.
    ///
    /// ```
    /// use voussoir_balance::{Algorithm, Backend, Balancer};
    ///
    /// let balancer = Balancer::builder(Algorithm::Random)
    ///     .backends(["a", "b", "c"].map(|id| Backend::new(id, ())))
    ///     .build()?;
    /// balancer.drain("c")?;
    /// assert_eq!(balancer.pick_ordered(["c", "a", "b"])?.id(), "a");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`NoBackend`] if none of the candidates is available.
    pub fn pick_ordered<I: AsRef<str>>(
        &self,
        candidates: impl IntoIterator<Item = I>,
    ) -> Result<Pick<T>, NoBackend> {
        let mut candidates = candidates.into_iter();
        let load_bound = self.shared.config.load_bound;
        self.pick_by(|plan, _| plan.choose_ordered(&mut candidates, load_bound))
    }

    /// Picks the backend that `choose` chooses. The time is only given to algorithms that use it.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "a pick returned through memory costs 7 of 35 ns")]
    fn pick_by(
        &self,
        choose: impl for<'p> FnMut(&'p Plan<T>, Nanos) -> Option<&'p Arc<BackendHandle<T>>>,
    ) -> Result<Pick<T>, NoBackend> {
        let shared = &self.shared;
        let started = shared.config.algorithm.is_timed().then(|| shared.clock.now());
        let Some(backend) = self.begin_call(started.unwrap_or(Nanos::ZERO), choose) else {
            return Err(self.none_available());
        };
        let observer = shared.observes_calls().then(|| Arc::clone(shared));
        Ok(Pick::new(backend, observer, started))
    }

    /// Counts a call to the backend that `choose` chooses.
    #[inline(never)]
    fn begin_call(
        &self,
        now: Nanos,
        mut choose: impl for<'p> FnMut(&'p Plan<T>, Nanos) -> Option<&'p Arc<BackendHandle<T>>>,
    ) -> Option<Arc<BackendHandle<T>>> {
        loop {
            let plan = self.plan();
            let backend = choose(&plan, now)?;
            if backend.begin_call() {
                return Some(Arc::clone(backend));
            }
            // The backend was drained after the plan was loaded, so there is a new plan.
        }
    }

    #[cold]
    fn none_available(&self) -> NoBackend {
        self.plan().none_available_at(self.shared.clock.now())
    }

    /// Returns the current plan. Reads the clock only if time can change the plan.
    #[inline]
    fn plan(&self) -> Guard<Arc<Plan<T>>> {
        let plan = self.shared.plan.load();
        if plan.refresh_at == Nanos::MAX {
            return plan;
        }
        let now = self.shared.clock.now();
        if now < plan.refresh_at {
            return plan;
        }
        self.shared.refresh(now);
        self.shared.plan.load()
    }

    /// Reports the result of a health check.
    ///
    /// Failures and timeouts count as failed checks. Refused and ignored checks do not count.
    ///
    /// # Errors
    ///
    /// Returns [`UnknownBackend`] if there is no backend with this id.
    pub fn report(&self, id: &str, outcome: Outcome) -> Result<(), UnknownBackend> {
        self.shared.report(id, outcome)
    }

    /// Stops new calls to a backend. Calls in flight continue, and health checks still count.
    ///
    /// As soon as [`is_idle`](Self::is_idle) returns `true`, you can stop the backend.
    ///
    /// # Errors
    ///
    /// Returns [`UnknownBackend`] if there is no backend with this id.
    pub fn drain(&self, id: &str) -> Result<(), UnknownBackend> {
        self.shared.change(id, |state| state.draining = true)
    }

    /// Ends [`drain`](Self::drain): the backend gets calls again if it is healthy.
    ///
    /// # Errors
    ///
    /// Returns [`UnknownBackend`] if there is no backend with this id.
    pub fn undrain(&self, id: &str) -> Result<(), UnknownBackend> {
        self.shared.change(id, |state| state.draining = false)
    }

    /// Returns whether a backend has no calls in flight.
    ///
    /// # Errors
    ///
    /// Returns [`UnknownBackend`] if there is no backend with this id.
    pub fn is_idle(&self, id: &str) -> Result<bool, UnknownBackend> {
        Ok(find(&mut self.shared.lock(), id)?.handle.in_flight() == 0)
    }

    /// Sets the health of a backend by hand, which overrides health checks and ejection, or lets them
    /// decide again with `None`.
    ///
    /// # Errors
    ///
    /// Returns [`UnknownBackend`] if there is no backend with this id.
    pub fn force(&self, id: &str, health: Option<Health>) -> Result<(), UnknownBackend> {
        self.shared.change(id, |state| state.forced = health)
    }

    /// Changes the weight of a backend. With weight 0, it gets no new calls.
    ///
    /// # Errors
    ///
    /// Returns [`UnknownBackend`] if there is no backend with this id.
    pub fn set_weight(&self, id: &str, weight: u32) -> Result<(), UnknownBackend> {
        self.shared.change(id, |state| state.weight = weight)
    }

    /// Adds a backend and removes the one with the same id, if there is one. Its calls in flight
    /// continue.
    ///
    /// The new backend is healthy at first. O(n log n), like all changes.
    pub fn replace(&self, backend: Backend<T>) {
        let mut states = self.shared.lock();
        let index = states.iter().position(|state| state.id() == backend.id());
        // Dropped after the lock: the destructor of the value may use the balancer.
        let _replaced = index.map(|index| states.remove(index));
        states.push(BackendState::new(backend, false));
        self.shared.commit(states, self.shared.clock.now(), Vec::new());
    }

    /// Removes a backend. Its calls in flight continue.
    ///
    /// # Errors
    ///
    /// Returns [`UnknownBackend`] if there is no backend with this id.
    pub fn remove(&self, id: &str) -> Result<(), UnknownBackend> {
        let mut states = self.shared.lock();
        let index = states.iter().position(|state| state.id() == id);
        let index = index.ok_or_else(|| UnknownBackend { id: id.to_owned() })?;
        // Dropped after the lock: the destructor of the value may use the balancer.
        let _removed = states.remove(index);
        self.shared.commit(states, self.shared.clock.now(), Vec::new());
        Ok(())
    }

    /// Takes over what another balancer knows about the backends with the same ids: their health, their
    /// ejections, and whether they are draining or forced.
    ///
    /// Use it if a new configuration needs a new balancer. Both must have the same clock.
    pub fn inherit(&self, previous: &Self) {
        let known = |state: &BackendState<T>| {
            let BackendState { handle, health, forced, draining, ejected_until, .. } = state;
            (handle.backend.shared_id(), *health, *forced, *draining, *ejected_until)
        };
        // Never hold both locks: the two balancers may be the same.
        let known: Vec<_> = previous.shared.lock().iter().map(known).collect();
        let mut states = self.shared.lock();
        for (id, health, forced, draining, ejected_until) in known {
            if let Ok(state) = find(&mut states, &id) {
                (state.health, state.forced) = (health, forced);
                (state.draining, state.ejected_until) = (draining, ejected_until);
            }
        }
        self.shared.commit(states, self.shared.clock.now(), Vec::new());
    }

    /// Returns the state of all backends, in the order in which they were added.
    #[expect(clippy::cast_sign_loss, reason = "a response time is not negative")]
    pub fn backends(&self) -> Vec<BackendStatus> {
        // Ends ejections whose time is over.
        drop(self.plan());
        let shared = &self.shared;
        let now = shared.config.algorithm.is_timed().then(|| shared.clock.now());
        let status = |state: &BackendState<T>| {
            let mean = now
                .and_then(|now| state.handle.latency.get_at(now, shared.config.latency_decay))
                .map(|nanos| Duration::from_nanos(nanos as u64));
            state.status(mean)
        };
        shared.lock().iter().map(status).collect()
    }

    /// Returns whether calls go to a healthy backend. Returns `false` if all backends are unhealthy, ejected,
    /// or draining.
    pub fn is_healthy(&self) -> bool {
        self.plan().is_healthy()
    }

    /// Returns whether the balancer ignores health because too few backends are healthy, see
    /// [`panic_below`](crate::BalancerBuilder::panic_below).
    pub fn is_panicking(&self) -> bool {
        self.plan().panicking
    }
}

impl<T> Clone for Balancer<T> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared) }
    }
}

impl<T> fmt::Debug for Balancer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Balancer")
            .field("config", &self.shared.config)
            .field("backends", &self.backends())
            .finish_non_exhaustive()
    }
}
