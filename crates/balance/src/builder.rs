use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use voussoir_core::internal::ReadClock;
use voussoir_core::{ConfigError, SystemClock};

use crate::algorithm::Algorithm;
use crate::backend::Backend;
use crate::balancer::Balancer;
use crate::config::BalancerConfig;
use crate::ejection::EjectionPolicy;
use crate::event::BalancerEvent;
use crate::health::HealthPolicy;
use crate::random_source::RandomSource;
use crate::shared::{Observer, Shared};
use crate::slow_start::SlowStart;
use crate::state::BackendState;

/// The options of a [`Balancer`]. The [crate page](crate#defaults) explains the defaults.
#[must_use = "the balancer is created by `build`"]
pub struct BalancerBuilder<T> {
    config: BalancerConfig,
    backends: Vec<Backend<T>>,
    clock: Box<dyn ReadClock + Send + Sync>,
    observer: Observer,
    seed: Option<u64>,
}

impl<T> Balancer<T> {
    /// Starts to build a balancer.
    pub fn builder(algorithm: Algorithm) -> BalancerBuilder<T> {
        BalancerConfig { algorithm, ..BalancerConfig::default() }.builder()
    }
}

impl BalancerConfig {
    /// Starts to build a balancer with these options.
    pub fn builder<T>(&self) -> BalancerBuilder<T> {
        BalancerBuilder {
            config: self.clone(),
            backends: Vec::new(),
            clock: Box::new(SystemClock),
            observer: Observer::new(),
            seed: None,
        }
    }
}

impl<T> BalancerBuilder<T> {
    /// Adds a backend.
    pub fn backend(mut self, backend: Backend<T>) -> Self {
        self.backends.push(backend);
        self
    }

    /// Adds several backends.
    pub fn backends(mut self, backends: impl IntoIterator<Item = Backend<T>>) -> Self {
        self.backends.extend(backends);
        self
    }

    /// Sets how many consecutive health checks change the health of a backend.
    pub fn health(mut self, policy: HealthPolicy) -> Self {
        self.config.health = policy;
        self
    }

    /// Takes backends out of service for a while if their calls fail.
    pub fn ejection(mut self, policy: EjectionPolicy) -> Self {
        self.config.ejection = Some(policy);
        self
    }

    /// Increases the calls to new and recovered backends gradually.
    pub fn slow_start(mut self, slow_start: SlowStart) -> Self {
        self.config.slow_start = Some(slow_start);
        self
    }

    /// Ignores health and ejection while less than this share of the backends is healthy (panic mode).
    ///
    /// The few healthy backends would otherwise get the calls of all and fail, too. Envoy uses 0.5. With
    /// the default of 0, health is only ignored if no backend is healthy. Backends that are draining or
    /// forced down get no calls in any case.
    pub fn panic_below(mut self, share: f64) -> Self {
        self.config.panic_below = share;
        self
    }

    /// Refuses calls if no backend is healthy, instead of trying the unhealthy ones.
    pub fn fail_fast(mut self) -> Self {
        self.config.fail_fast = true;
        self
    }

    /// Sets the share of a priority or zone that must be available for it to take all calls.
    ///
    /// If less of the preferred zone is available, all zones share the calls. If less of a priority is
    /// available, the next one takes over.
    pub fn min_available(mut self, share: f64) -> Self {
        self.config.min_available = share;
        self
    }

    /// Prefers backends in this zone.
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.config.zone = Some(zone.into());
        self
    }

    /// Limits the calls in flight that [`pick_ordered`](Balancer::pick_ordered) gives to a backend to
    /// `factor` times its fair share. 1.25 is a common value.
    pub fn load_bound(mut self, factor: f64) -> Self {
        self.config.load_bound = Some(factor);
        self
    }

    /// Begins the round robin at a random backend.
    ///
    /// Otherwise, the first call of every process goes to the first backend, which gets a burst of calls
    /// if you restart many processes at once.
    pub fn random_start(mut self) -> Self {
        self.config.random_start = true;
        self
    }

    /// Sets how fast mean response times follow changes: after this time without calls, 1/e of the mean
    /// is left.
    pub fn latency_decay(mut self, decay: Duration) -> Self {
        self.config.latency_decay = decay;
        self
    }

    /// Sets the shortest response time that a failed or refused call counts as. Use the timeout of your
    /// calls.
    ///
    /// Without a penalty, a backend that fails at once would seem to be the fastest and attract all
    /// calls.
    pub fn failure_penalty(mut self, penalty: Duration) -> Self {
        self.config.failure_penalty = penalty;
        self
    }

    /// Makes random choices repeatable, for tests.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Calls `observer` after each [`BalancerEvent`].
    ///
    /// The observer runs on the thread that caused the change, and may use the balancer. If it panics,
    /// the balancer ignores that.
    ///
    /// ```
    /// use voussoir_balance::{Algorithm, Balancer};
    ///
    /// let balancer = Balancer::<()>::builder(Algorithm::RoundRobin)
    ///     .observer(|event| eprintln!("{event}")) // `a` is unhealthy
    ///     .build()?;
    /// # Ok::<(), voussoir_balance::ConfigError>(())
    /// ```
    pub fn observer(mut self, observer: impl Fn(&BalancerEvent) + Send + Sync + 'static) -> Self {
        self.observer.add(Arc::new(observer));
        self
    }

    /// Sets the clock, which ejection, slow start, and the measurement of response times use.
    pub fn clock(mut self, clock: impl ReadClock + Send + Sync + 'static) -> Self {
        self.clock = Box::new(clock);
        self
    }

    /// Creates the balancer. You can also add backends later.
    ///
    /// # Errors
    ///
    /// Returns an error if an option is out of range or two backends have the same id.
    pub fn build(self) -> Result<Balancer<T>, ConfigError> {
        let Self { config, backends, clock, observer, seed } = self;
        config.check()?;
        let mut ids = BTreeSet::new();
        if let Some(duplicate) = backends.iter().find(|backend| !ids.insert(backend.id())) {
            return Err(ConfigError::new(
                "backend",
                duplicate.id(),
                "a different id for each backend",
            ));
        }
        let states = backends.into_iter().map(|backend| BackendState::new(backend, true)).collect();
        let random = RandomSource::new(seed);
        Ok(Balancer::new(Shared::new(config, clock, random, observer, states)))
    }
}

impl<T> fmt::Debug for BalancerBuilder<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BalancerBuilder")
            .field("config", &self.config)
            .field("backends", &self.backends)
            .finish_non_exhaustive()
    }
}
