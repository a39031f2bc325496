//! What `reconfigure` reports.

use std::fmt;

use crate::limit::Limit;

/// A limit that starts from scratch after `reconfigure`: all keys have its whole capacity, whatever
/// they used before.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestartedLimit {
    /// The name of the plan.
    pub plan: String,
    /// The new limit.
    pub limit: Limit,
}

impl RestartedLimit {
    /// Creates an entry of the report, for your own [`RateLimit`](crate::RateLimit).
    pub fn new(plan: impl Into<String>, limit: Limit) -> Self {
        Self { plan: plan.into(), limit }
    }
}

impl fmt::Display for RestartedLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "limit `{}` of plan `{}` starts from scratch", self.limit, self.plan)
    }
}
