use alloc::borrow::ToOwned;
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard};
use voussoir_core::internal::ReadClock;
use voussoir_core::{Nanos, Outcome};

use crate::algorithm::Algorithm;
use crate::config::BalancerConfig;
use crate::error::UnknownBackend;
use crate::event::BalancerEvent;
use crate::handle::BackendHandle;
use crate::plan::Plan;
use crate::random_source::RandomSource;
use crate::state::BackendState;

pub(crate) type Observer = voussoir_core::internal::Observer<dyn Fn(&BalancerEvent) + Send + Sync>;

/// The state that the clones and the picks of a balancer share.
pub(crate) struct Shared<T> {
    pub(crate) config: BalancerConfig,
    pub(crate) clock: Box<dyn ReadClock + Send + Sync>,
    pub(crate) random: RandomSource,
    observer: Observer,
    pub(crate) plan: ArcSwap<Plan<T>>,
    /// In the order in which the backends were added. This lock is held while the plan changes.
    states: Mutex<Vec<BackendState<T>>>,
}

type States<'a, T> = MutexGuard<'a, Vec<BackendState<T>>>;

impl<T> Shared<T> {
    pub(crate) fn new(
        config: BalancerConfig,
        clock: Box<dyn ReadClock + Send + Sync>,
        random: RandomSource,
        observer: Observer,
        mut states: Vec<BackendState<T>>,
    ) -> Self {
        let plan = Plan::new(&mut states, &config, &random, None, clock.now());
        let (plan, states) = (ArcSwap::from_pointee(plan), Mutex::new(states));
        Self { config, clock, random, observer, plan, states }
    }

    /// Replaces the plan because time has changed it. While another thread does so, the old plan is good
    /// enough.
    #[cold]
    pub(crate) fn refresh(&self, now: Nanos) {
        if let Some(states) = self.states.try_lock()
            && now >= self.plan.load().refresh_at
        {
            self.commit(states, now, Vec::new());
        }
    }

    /// Locks the states for a change, which [`commit`](Self::commit) puts into effect.
    pub(crate) fn lock(&self) -> States<'_, T> {
        self.states.lock()
    }

    /// Changes the state of one backend.
    pub(crate) fn change(
        &self,
        id: &str,
        change: impl FnOnce(&mut BackendState<T>),
    ) -> Result<(), UnknownBackend> {
        let mut states = self.lock();
        change(find(&mut states, id)?);
        self.commit(states, self.clock.now(), Vec::new());
        Ok(())
    }

    /// Applies the result of a health check.
    pub(crate) fn report(&self, id: &str, outcome: Outcome) -> Result<(), UnknownBackend> {
        let mut states = self.lock();
        let state = find(&mut states, id)?;
        let before = state.health.health();
        state.health = state.health.observe(outcome, &self.config.health);
        let health = state.health.health();
        if health != before {
            let id = state.handle.backend.shared_id();
            let event = BalancerEvent::HealthChanged { id, health };
            self.commit(states, self.clock.now(), [event].into());
        }
        Ok(())
    }

    /// Returns whether the outcomes and durations of calls matter.
    pub(crate) fn observes_calls(&self) -> bool {
        self.config.algorithm.is_timed() || self.config.ejection.is_some()
    }

    /// Applies the outcome of a call, which took from `started` until now.
    pub(crate) fn call_ended(
        &self,
        backend: &Arc<BackendHandle<T>>,
        started: Option<Nanos>,
        outcome: Outcome,
    ) {
        if outcome == Outcome::Ignored {
            return;
        }
        let (config, now) = (&self.config, self.clock.now());
        let mut ejection = backend.ejection.lock();
        if let Some(started) = started {
            let mut duration = now.saturating_duration_since(started);
            if outcome != Outcome::Success {
                duration = duration.max(config.failure_penalty);
            }
            let peak = config.algorithm == Algorithm::PeakEwma;
            backend.latency.record_at(now, duration, peak, config.latency_decay);
        }
        let Some(policy) = &config.ejection else { return };
        let should_eject = ejection.observe_at(now, outcome, policy);
        drop(ejection);
        if should_eject {
            self.eject(backend, now);
        }
    }

    /// Ejects a backend, unless too many are ejected already.
    #[cold]
    fn eject(&self, backend: &Arc<BackendHandle<T>>, now: Nanos) {
        let Some(policy) = &self.config.ejection else { return };
        // Check without the lock first: a bad backend that must stay gets here with each of its calls.
        let plan = self.plan.load();
        if now < plan.refresh_at && !plan.has_room_to_eject(policy) {
            return;
        }
        drop(plan);
        let mut states = self.lock();
        let mut events = end_ejections(&mut states, now);
        let ejected = states.iter().filter(|state| state.ejected_until.is_some()).count();
        let has_room = ejected < policy.max_ejected(states.len());
        let found = states.iter_mut().find(|state| Arc::ptr_eq(&state.handle, backend));
        if let Some(state) = found
            && has_room
            && state.ejected_until.is_none()
        {
            let duration = backend.ejection.lock().eject_at(now, policy);
            state.ejected_until = Some(now.saturating_add(duration));
            let id = backend.backend.shared_id();
            events.push(BalancerEvent::Ejected { id, duration });
        }
        if !events.is_empty() {
            self.commit(states, now, events);
        }
    }

    /// Puts the changed states into effect, releases the lock, and reports the events.
    pub(crate) fn commit(
        &self,
        mut states: States<'_, T>,
        now: Nanos,
        mut events: Vec<BalancerEvent>,
    ) {
        events.extend(end_ejections(&mut states, now));
        let previous = self.plan.load_full();
        let plan = Plan::new(&mut states, &self.config, &self.random, Some(&previous), now);
        if plan.panicking != previous.panicking {
            events.push(BalancerEvent::PanicChanged { panicking: plan.panicking });
        }
        // A backend of the current plan must be open, or picks would try it again and again.
        states
            .iter()
            .filter(|state| state.is_enabled())
            .for_each(|state| state.handle.set_closed(false));
        self.plan.store(Arc::new(plan));
        states
            .iter()
            .filter(|state| !state.is_enabled())
            .for_each(|state| state.handle.set_closed(true));
        drop(states);

        // Without the lock, because observers and the destructors of removed values may use the
        // balancer.
        for event in &events {
            self.notify(event);
        }
        drop(previous);
    }

    fn notify(&self, event: &BalancerEvent) {
        self.observer.notify(|observe| observe(event));
    }
}

/// Finds a backend by its id.
pub(crate) fn find<'a, T>(
    states: &'a mut [BackendState<T>],
    id: &str,
) -> Result<&'a mut BackendState<T>, UnknownBackend> {
    let found = states.iter_mut().find(|state| state.id() == id);
    found.ok_or_else(|| UnknownBackend { id: id.to_owned() })
}

/// Ends the ejections whose time is over.
fn end_ejections<T>(states: &mut [BackendState<T>], now: Nanos) -> Vec<BalancerEvent> {
    let mut events = Vec::new();
    for state in states {
        if state.ejected_until.take_if(|until| now >= *until).is_some() {
            events.push(BalancerEvent::Returned { id: state.handle.backend.shared_id() });
        }
    }
    events
}
