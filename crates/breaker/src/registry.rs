//! Policies by name, in bounded memory.

use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use parking_lot::Mutex;
use voussoir_core::{ConfigError, Nanos};

use crate::policy::Policy;
use crate::policy::builder::PolicyBuilder;

/// Without this time, a flood of names would drop each policy between two of its calls.
const IDLE_AFTER: Duration = Duration::from_secs(60);

/// A sweep visits all policies, so a flood of names must not cause one for each name.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// A separate [`Policy`] for each name, such as a host or a tenant. Clones share their policies.
///
/// ```
/// # mod voussoir { pub mod breaker { pub use voussoir_breaker::*; } }
/// use voussoir::breaker::{CircuitBreaker, Policy, PolicyRegistry};
///
/// let policy = Policy::builder().breaker(CircuitBreaker::builder().consecutive_failures(1));
/// let hosts = PolicyRegistry::new(policy, 10_000)?;
///
/// assert!(hosts.get("down.example").call(|_| Err::<(), _>("no route")).is_err());
/// assert!(hosts.get("down.example").call(|_| Ok::<_, &str>(())).is_err()); // its breaker is open
/// assert!(hosts.get("up.example").call(|_| Ok::<_, &str>(())).is_ok());
/// # Ok::<(), voussoir::breaker::ConfigError>(())
/// ```
///
/// A full registry drops its idle policies. A policy is idle if it was not requested for a minute, has no clones,
/// and its breaker admits calls. If none is idle, a new name gets a policy that is not stored. Its timeouts and
/// retries work, but its breaker and its bulkhead know no other calls.
#[derive(Clone, Debug)]
pub struct PolicyRegistry(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    options: PolicyBuilder,
    max_names: usize,
    entries: DashMap<Box<str>, Entry>,
    /// Also held while a name is added, so that threads cannot exceed `max_names` together.
    last_sweep: Mutex<Nanos>,
}

#[derive(Debug)]
struct Entry {
    policy: Policy,
    last_used: Nanos,
}

impl PolicyRegistry {
    /// Creates a registry that stores up to `max_names` policies with these options.
    ///
    /// # Errors
    ///
    /// Returns an error if `max_names` is 0, or an option is out of range.
    pub fn new(options: PolicyBuilder, max_names: usize) -> Result<Self, ConfigError> {
        if max_names == 0 {
            return Err(ConfigError::new("max_names", 0, "1 or more"));
        }
        options.check()?;
        Ok(Self(Arc::new(Shared {
            options,
            max_names,
            entries: DashMap::new(),
            last_sweep: Mutex::default(),
        })))
    }

    /// Returns the policy of this name, and creates it if necessary.
    pub fn get(&self, name: &str) -> Policy {
        let now = self.0.options.clock.now();
        self.0.find(name, now).unwrap_or_else(|| self.0.add(name, now))
    }
}

impl Shared {
    fn find(&self, name: &str, now: Nanos) -> Option<Policy> {
        let mut entry = self.entries.get_mut(name)?;
        entry.last_used = now;
        Some(entry.policy.clone())
    }

    fn add(&self, name: &str, now: Nanos) -> Policy {
        let mut last_sweep = self.last_sweep.lock();
        if let Some(added_meanwhile) = self.find(name, now) {
            return added_meanwhile;
        }
        // The distance also grows if the clock is set back.
        let since = |time: Nanos| now.as_duration().abs_diff(time.as_duration());
        if self.entries.len() >= self.max_names && since(*last_sweep) >= SWEEP_INTERVAL {
            self.entries
                .retain(|_, entry| since(entry.last_used) < IDLE_AFTER || entry.policy.is_needed());
            *last_sweep = now;
        }
        let policy = Policy::new(self.options.clone());
        if self.entries.len() < self.max_names {
            self.entries.insert(name.into(), Entry { policy: policy.clone(), last_used: now });
        }
        policy
    }
}
