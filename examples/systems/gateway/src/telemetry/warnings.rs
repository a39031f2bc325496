//! Warnings that clients can cause. Each cause gets one line per second, so that an outage does not flood
//! the log.

use std::fmt::Display;
use std::net::IpAddr;

use voussoir::ratelimit::{RateLimiter, TokenBucket};

use crate::telemetry::log_entry::LogEntry;

#[derive(Debug)]
pub(crate) struct Warnings(RateLimiter);

impl Warnings {
    pub(crate) fn new() -> Self {
        Self(RateLimiter::new(TokenBucket::per_second(1)))
    }

    pub(crate) fn request_failed(&self, problem: &str, entry: &LogEntry) {
        let route = entry.route.as_deref();
        let upstream = entry.upstream.as_deref();
        if self.0.check(&(problem, upstream)).is_allowed() {
            let reason = entry.reason.as_deref().unwrap_or_default();
            tracing::warn!(id = entry.texts.id(), route, upstream, "{problem}: {reason}");
        }
    }

    pub(crate) fn connection_failed(&self, problem: &str, client: IpAddr, reason: impl Display) {
        if self.0.check(problem).is_allowed() {
            tracing::warn!(%client, "{problem}: {reason}");
        }
    }
}
