//! The description of a request that the layers of its route use.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use http::request::Parts;
use voussoir::breaker::{CircuitBreaker, CircuitBreakerBuilder};

use crate::client::ClientKey;
use crate::faults::Faults;

/// Describes a request, in its extensions.
#[derive(Debug)]
pub(crate) struct Call {
    /// The address of the client.
    pub(crate) address: IpAddr,
    /// The client whose limit counts.
    pub(crate) client: ClientKey,
    /// The plan of the client, which decides about its limit.
    pub(crate) plan: Option<Arc<str>>,
    pub(crate) targets: Arc<Targets>,
}

/// The state of a route for each of its upstreams.
#[derive(Debug)]
pub(crate) struct Targets {
    /// The options of the breakers.
    pub(crate) breaker: Option<CircuitBreakerBuilder>,
    /// The breaker of each upstream for this route.
    ///
    /// It opens if the upstream does not answer. Responses with an error status do not count, because a
    /// single client can cause them at all upstreams. The balancer's ejection handles them.
    pub(crate) breakers: BTreeMap<String, CircuitBreaker>,
    pub(crate) faults: Option<Faults>,
}

impl Call {
    /// Returns the description of a request. Mirrored requests have none.
    pub(crate) fn of(request: &Parts) -> Option<&Self> {
        request.extensions.get::<Arc<Self>>().map(AsRef::as_ref)
    }
}
