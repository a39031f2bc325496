//! Turns the events of a cluster's balancer into logs and metrics.

use prometheus_client::metrics::counter::Counter;
use voussoir::balance::{BalancerEvent, Health};
use voussoir::ratelimit::{RateLimiter, TokenBucket};

use crate::telemetry::metrics::Metrics;
use crate::upstream::Upstream;
use crate::upstream::members::Members;

pub(crate) struct ClusterObserver {
    /// Counts all ejections, including those that are too short to show up in the
    /// `gateway_upstream_state` gauge.
    ejections: Counter,
    /// Limits the log lines about ejections. An upstream that fails only some of its requests can
    /// be ejected and return several times per second (flapping).
    lines: RateLimiter,
}

impl ClusterObserver {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        let lines = RateLimiter::new(TokenBucket::per_minute(6).burst(3));
        Self { ejections: metrics.ejections.clone(), lines }
    }

    pub(crate) fn observe(&self, event: &BalancerEvent, members: &Members) {
        let is_logged = match event {
            BalancerEvent::Ejected { id, .. } => {
                self.ejections.inc();
                self.lines.check(&("ejected", id)).is_allowed()
            }
            BalancerEvent::Returned { id, .. } => self.lines.check(&("returned", id)).is_allowed(),
            _ => true,
        };
        if is_logged {
            log(event, members);
        }
    }
}

/// Logs an event, with the reason if an upstream has become unhealthy or was ejected.
fn log(event: &BalancerEvent, members: &Members) {
    let reason = match event {
        BalancerEvent::HealthChanged { id, health: Health::Unhealthy, .. } => {
            members.find(id).map(Upstream::health_reason)
        }
        BalancerEvent::Ejected { id, .. } => members.find(id).map(Upstream::ejection_reason),
        _ => None,
    };
    if let Some(reason) = reason {
        tracing::warn!("{event}: {reason}");
    } else {
        tracing::info!("{event}");
    }
}
