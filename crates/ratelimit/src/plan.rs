//! Limits that must all allow a request.

use std::sync::Arc;

use voussoir_core::ConfigError;

use crate::decision::Decision;
use crate::limit::Limit;
use crate::state::{Algorithm, State};

/// A name and its limits. All of them count a request, or none does.
///
/// ```
/// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
/// use voussoir::ratelimit::{FixedWindow, Plan, RateLimiter, TokenBucket};
///
/// let free = Plan::new("free", TokenBucket::per_second(5)).and(FixedWindow::per_day(1_000));
/// let pro = Plan::new("pro", TokenBucket::per_second(50));
/// let limiter = RateLimiter::builder(free).plan(pro).build()?;
///
/// assert_eq!(limiter.check_plan("ada", Some("pro"), 1).remaining(), 49);
/// assert_eq!(limiter.check_plan("bob", None, 1).remaining(), 4);
/// # Ok::<(), voussoir_ratelimit::ConfigError>(())
/// ```
///
/// You name the plan with each request, because the limiter does not know your customers. Each plan counts
/// separately: a customer who changes to another plan starts with its whole limit, and gains nothing by
/// changing back.
///
/// A limit converts into a plan with the name `default`. To read plans from a file, see
/// [`RateLimiterBuilder`](crate::RateLimiterBuilder). Clones are cheap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan(Arc<NamedLimits>);

#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields, rename = "Plan"))]
struct NamedLimits {
    name: String,
    limits: Vec<Limit>,
}

impl Plan {
    /// Creates a plan with one limit. HTTP headers, logs, and metrics contain its `name`, which should have
    /// 1 to 128 printable ASCII characters. Builders and `reconfigure` reject other names.
    /// [`RateLimiter::new`](crate::RateLimiter::new) accepts them, and headers then show `?` for other characters.
    pub fn new(name: impl Into<String>, limit: impl Into<Limit>) -> Self {
        Self(Arc::new(NamedLimits { name: name.into(), limits: vec![limit.into()] }))
    }

    /// Adds a limit that must also allow each request.
    pub fn and(mut self, limit: impl Into<Limit>) -> Self {
        Arc::make_mut(&mut self.0).limits.push(limit.into());
        self
    }

    /// Returns the name.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Returns the limits, in the order in which they were added.
    pub fn limits(&self) -> &[Limit] {
        &self.0.limits
    }

    /// Decides on a request, and counts it if it is allowed.
    #[inline]
    pub(crate) fn check(&self, state: &mut State, now: u64, cost: u32) -> Decision {
        match self.limits() {
            // The usual plan needs no loops.
            [Limit::TokenBucket(bucket)] if bucket.0.rate.count > 0 => {
                bucket.0.check(state, now, cost)
            }
            _ => Algorithm::check(self, state, now, cost),
        }
    }

    /// Returns each limit with its part of `state`.
    pub(crate) fn each<'a>(
        &'a self,
        state: &'a mut State,
    ) -> impl Iterator<Item = (&'a Limit, &'a mut State)> {
        self.limits().iter().zip(state.parts(self.limits().len()))
    }
}

impl Algorithm for Plan {
    fn decide(&self, state: &mut State, now: u64, cost: u32) -> Decision {
        Decision::strictest(self.each(state).map(|(limit, state)| decide(limit, state, now, cost)))
    }

    fn is_idle(&self, state: &mut State, now: u64) -> bool {
        self.each(state).all(|(limit, state)| {
            limit.algorithm().is_none_or(|algorithm| algorithm.is_idle(state, now))
        })
    }

    fn consume(&self, state: &mut State, now: u64, cost: u32) {
        for (limit, state) in self.each(state) {
            if let Some(algorithm) = limit.algorithm() {
                algorithm.consume(state, now, cost);
            }
        }
    }

    fn refund(&self, state: &mut State, now: u64, cost: u32) {
        for (limit, state) in self.each(state) {
            if let Some(algorithm) = limit.algorithm() {
                algorithm.refund(state, now, cost);
            }
        }
    }
}

fn decide(limit: &Limit, state: &mut State, now: u64, cost: u32) -> Decision {
    match (limit.algorithm(), limit.capacity()) {
        (Some(algorithm), _) => algorithm.decide(state, now, cost),
        (None, capacity) if cost <= capacity => Decision::allowed(capacity, cost, capacity, 0),
        (None, _) => Decision::denied(0, cost, 0, 0, || 0),
    }
}

/// Checks the plans of one limiter.
pub(crate) fn validate(plans: &[Plan]) -> Result<(), ConfigError> {
    if plans.is_empty() {
        return Err(ConfigError::new("plans", "[]", "1 or more plans"));
    }
    for (index, plan) in plans.iter().enumerate() {
        let name = plan.name();
        let error = |expected| Err(ConfigError::new("name", format!("{name:?}"), expected));
        if !(1..=128).contains(&name.len()) || !name.bytes().all(|it| matches!(it, b' '..=b'~')) {
            return error("1 to 128 printable ASCII characters");
        }
        if plans[..index].iter().any(|other| other.name() == name) {
            return error("a different name for each plan");
        }
    }
    Ok(())
}

impl<L: Into<Limit>> From<L> for Plan {
    fn from(limit: L) -> Self {
        Self::new("default", limit)
    }
}

#[cfg(feature = "serde")]
impl serde::Serialize for Plan {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        NamedLimits::serialize(&self.0, serializer)
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for Plan {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let plan = NamedLimits::deserialize(deserializer)?;
        if plan.limits.is_empty() {
            return Err(serde::de::Error::invalid_length(0, &"1 or more limits"));
        }
        Ok(Self(Arc::new(plan)))
    }
}
