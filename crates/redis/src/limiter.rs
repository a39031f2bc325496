//! A rate limiter that counts in Redis, and what it does without Redis.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use sha1_smol::Sha1;
use voussoir_core::{Clock, ConfigError};
use voussoir_ratelimit::observe::LimiterEvent;
use voussoir_ratelimit::{Answer, Decision, Plan, RateLimit, RateLimiter};

use crate::connection::Redis;
use crate::denials::{Denial, Denials};
use crate::error::RedisError;
use crate::stored_plan::StoredPlan;

/// A rate limiter whose keys are counted by several processes together.
///
/// The [crate page](crate) has an example, and says what happens if Redis fails. Create it with
/// [`builder`](Self::builder). Clones share everything.
///
/// Redis gets the SHA-1 hash of each key, so keys can have any length, and Redis never shows API keys.
#[derive(Clone)]
pub struct SharedLimiter(Arc<Shared>);

struct Shared {
    redis: Redis,
    name: String,
    plans: RwLock<Vec<Arc<StoredPlan>>>,
    denials: Mutex<Denials>,
    when_down: WhenDown,
    /// Follows the counts of Redis, and decides for [`WhenDown::Local`].
    local: RateLimiter,
    clock: Clock,
    observer: Observer,
}

type Observer = voussoir_core::internal::Observer<dyn Fn(&LimiterEvent<'_>) + Send + Sync>;

/// The behavior of a [`SharedLimiter`] while Redis does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum WhenDown {
    /// Allows all requests.
    Allow,
    /// Denies all requests, and asks clients to retry after a second.
    Deny,
    /// Limits requests in this process, starting with the remaining tokens that it saw of each key.
    Local {
        /// The number of processes that share the limit. Each of them allows its part, but at least
        /// one request at a time.
        nodes: u32,
    },
}

impl Default for WhenDown {
    fn default() -> Self {
        Self::Local { nodes: 1 }
    }
}

impl SharedLimiter {
    /// Decides on a request of cost 1 for `key`, and counts it if it is allowed.
    ///
    /// If you drop the future, the request may have been counted.
    pub async fn check(&self, key: &str) -> Decision {
        self.check_plan(key, None, 1).await
    }

    /// Like [`check`](Self::check), but for a request of cost `n`.
    pub async fn check_n(&self, key: &str, n: u32) -> Decision {
        self.check_plan(key, None, n).await
    }

    /// Like [`check_n`](Self::check_n), but with the limits of a [`Plan`]. An unknown plan counts as the first one.
    pub async fn check_plan(&self, key: &str, plan: Option<&str>, n: u32) -> Decision {
        self.0.check(key, &self.0.plan(plan), n).await
    }

    /// Returns `n` tokens to `key` for a request that was counted but not served. If Redis does not answer, the
    /// tokens stay used there.
    pub async fn refund(&self, key: &str, plan: Option<&str>, n: u32) {
        let (stored, hash) = (self.0.plan(plan), Sha1::from(key).digest());
        let is_counted = stored.needs_redis(0) && stored.run(hash, -i64::from(n)).await.is_ok();
        self.0.denials.lock().remove(hash);
        let n = if is_counted { n } else { self.0.local_cost(&stored, n) };
        self.0.local.for_plan(stored.plan.name()).refund(key, n);
    }

    /// Replaces all plans of this process. Call it in each process.
    ///
    /// Used tokens stay used if a limit keeps its algorithm, its period, and the name of its plan, even while other
    /// processes have the old plans. **Other limits start anew**: to double `60/min`, write `120/min` and not `2/s`.
    /// If several limits of a plan have the same algorithm and period, they are matched in the order of their rates.
    /// A new rate applies from the last request of each key.
    ///
    /// # Errors
    ///
    /// Returns an error for plans that [`build`](crate::SharedLimiterBuilder::build) rejects. The limiter then
    /// keeps its plans.
    pub fn reconfigure(&self, plans: Vec<Plan>) -> Result<(), ConfigError> {
        let store = |plan| StoredPlan::new(&self.0.redis, &self.0.name, plan).map(Arc::new);
        let stored = plans.iter().map(store).collect::<Result<_, _>>()?;
        // Excludes other calls of `reconfigure`, but no checks.
        let mut current = self.0.plans.upgradable_read();
        self.0.local.reconfigure(plans)?;
        current.with_upgraded(|current| *current = stored);
        Ok(())
    }
}

impl Shared {
    fn plan(&self, name: Option<&str>) -> Arc<StoredPlan> {
        let plans = self.plans.read();
        Arc::clone(
            plans.iter().find(|stored| Some(stored.plan.name()) == name).unwrap_or(&plans[0]),
        )
    }

    async fn check(&self, key: &str, stored: &StoredPlan, n: u32) -> Decision {
        let decision = if stored.needs_redis(n) {
            self.ask(key, stored, n).await.unwrap_or_else(|_| self.decide_alone(key, stored, n))
        } else {
            Decision::strictest(stored.uncounted(n))
        };
        if n > 0 {
            let event = LimiterEvent::new(decision, stored.plan.name());
            self.observer.notify(|observe| observe(&event));
        }
        decision
    }

    async fn ask(&self, key: &str, stored: &StoredPlan, n: u32) -> Result<Decision, RedisError> {
        let (hash, asked) = (Sha1::from(key).digest(), self.clock.now());
        let epoch = {
            let mut denials = self.denials.lock();
            if let Some(denied) = denials.get(hash, &stored.plan, n, asked) {
                return Ok(denied);
            }
            denials.epoch
        };
        let decision = stored.check(hash, n).await?;
        if !decision.is_allowed() {
            let denial =
                Denial { plan: stored.plan.clone(), decision, asked, answered: self.clock.now() };
            self.denials.lock().insert(hash, denial, epoch);
        }
        if let WhenDown::Local { .. } = self.when_down {
            // Otherwise, each process would grant a whole burst when Redis fails.
            let local = self.local.for_plan(stored.plan.name());
            local.force_consume(
                key,
                local.check_n(key, 0).remaining().saturating_sub(decision.remaining()),
            );
        }
        Ok(decision)
    }

    fn decide_alone(&self, key: &str, stored: &StoredPlan, n: u32) -> Decision {
        const WAIT: Duration = Duration::from_secs(1);
        match self.when_down {
            WhenDown::Local { .. } => {
                self.local.check_plan(key, Some(stored.plan.name()), self.local_cost(stored, n))
            }
            WhenDown::Deny if n > 0 => {
                Decision::deny(stored.plan.limits()[0].capacity(), n, 0, WAIT, WAIT)
            }
            _ => Decision::strictest(stored.uncounted(n)),
        }
    }

    /// Each process charges for all of them, so that together they stay within the limit.
    fn local_cost(&self, stored: &StoredPlan, n: u32) -> u32 {
        let WhenDown::Local { nodes } = self.when_down else { return 0 };
        n.saturating_mul(nodes).min(stored.capacity())
    }
}

impl RateLimit for SharedLimiter {
    fn check(&self, key: &str, plan: Option<&str>, n: u32) -> Answer<(Decision, Plan)> {
        let (shared, key, stored) = (Arc::clone(&self.0), key.to_owned(), self.0.plan(plan));
        Answer::Later(Box::pin(async move {
            (shared.check(&key, &stored, n).await, stored.plan.clone())
        }))
    }

    fn refund(&self, key: &str, plan: Option<&str>, n: u32) -> Answer<()> {
        let (limiter, key, plan) = (self.clone(), key.to_owned(), plan.map(str::to_owned));
        Answer::Later(Box::pin(async move { limiter.refund(&key, plan.as_deref(), n).await }))
    }

    fn reconfigure(&self, plans: Vec<Plan>) -> Result<(), ConfigError> {
        self.reconfigure(plans)
    }
}

impl fmt::Debug for SharedLimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedLimiter").field("name", &self.0.name).finish_non_exhaustive()
    }
}

// Last, so that the page of `SharedLimiter` begins with its common methods.
pub(crate) mod builder;
