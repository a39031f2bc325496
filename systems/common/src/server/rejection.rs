//! The reasons for which the server rejects a request, and their counters.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::Problem;

/// The limit that a request or a connection has hit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    Connections,
    Rate,
    Head,
    Requests,
    Streams,
    /// The client is within its own limits, but the server is at capacity (load shedding).
    Overload,
    Body,
    SlowBody,
    Deadline,
}

impl Reason {
    fn label(self) -> &'static str {
        match self {
            Self::Connections => "connections",
            Self::Rate => "rate",
            Self::Head => "head",
            Self::Requests => "requests",
            Self::Streams => "streams",
            Self::Overload => "overload",
            Self::Body => "body",
            Self::SlowBody => "slow-body",
            Self::Deadline => "deadline",
        }
    }
}

/// A rejected request.
#[derive(Clone, Debug)]
pub(super) struct Rejection {
    pub(super) reason: Reason,
    pub(super) problem: Problem,
}

/// The number of rejected requests and connections, by reason. Clones share their counters.
#[derive(Clone, Debug, Default)]
pub struct Rejections(Family<[(&'static str, &'static str); 1], Counter>);

impl Rejections {
    /// Adds the metric `rejections` to a registry.
    pub fn register(&self, all: &mut Registry) {
        all.register("rejections", "Rejected requests and connections by reason", self.0.clone());
    }

    pub(super) fn count(&self, reason: Reason) {
        self.0.get_or_create(&[("reason", reason.label())]).inc();
    }
}
