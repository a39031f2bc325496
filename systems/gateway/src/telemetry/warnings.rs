//! Warnings that clients can cause. So that an outage does not flood the log, each combination of a
//! problem and an upstream is logged at most once per second.

use std::fmt::Display;
use std::net::IpAddr;

use voussoir::ratelimit::{RateLimiter, TokenBucket};

use crate::telemetry::log_entry::LogEntry;

#[derive(Debug)]
pub(crate) struct Warnings {
    failures: RateLimiter,
    /// Limits advice about the configuration to one line per hour.
    advice: RateLimiter,
}

impl Warnings {
    pub(crate) fn new() -> Self {
        Self {
            failures: RateLimiter::new(TokenBucket::per_second(1)),
            advice: RateLimiter::new(TokenBucket::per_hour(1)),
        }
    }

    pub(crate) fn request_failed(&self, problem: &str, entry: &LogEntry) {
        let route = entry.route.as_deref();
        let upstream = entry.upstream.as_deref();
        if self.failures.check(&(problem, upstream)).is_allowed() {
            let reason = entry.reason.as_deref().unwrap_or_default();
            tracing::warn!(id = entry.texts.id(), route, upstream, "{problem}: {reason}");
        }
    }

    pub(crate) fn unknown_proxy(&self, peer: IpAddr) {
        if self.advice.check("proxy").is_allowed() {
            tracing::warn!(
                "ignored X-Forwarded-For from {peer}, so all its clients count as one: \
                 if it is your proxy, add it to `client.trusted_proxies`"
            );
        }
    }

    pub(crate) fn connection_failed(&self, problem: &str, client: IpAddr, reason: impl Display) {
        if self.failures.check(problem).is_allowed() {
            tracing::warn!(%client, "{problem}: {reason}");
        }
    }
}
