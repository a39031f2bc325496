//! Charges the memory for the copy of a body to its client. See [`charge_copies`](super::CacheLayer::charge_copies).

use std::fmt;
use std::sync::Arc;

use http::Extensions;

/// Charges grow by at least this many bytes, so that a body of tiny frames needs few guards.
const STEP: u64 = 64 << 10;

type Guard = Box<dyn Send + Sync>;
type ChargeFn = dyn Fn(&Extensions, u64) -> Option<Guard> + Send + Sync;

/// The function that charges copies.
#[derive(Clone)]
pub(super) struct CopyQuota(Arc<ChargeFn>);

impl CopyQuota {
    pub(super) fn new<G: Send + Sync + 'static>(
        charge: impl Fn(&Extensions, u64) -> Option<G> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(move |request, bytes| Some(Box::new(charge(request, bytes)?))))
    }

    pub(super) fn of_request(&self, request: &Extensions) -> ClientQuota {
        ClientQuota { charge: Arc::clone(&self.0), request: Arc::new(request.clone()) }
    }
}

impl fmt::Debug for CopyQuota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CopyQuota").finish_non_exhaustive()
    }
}

/// The quota of the client that has sent a request.
#[derive(Clone)]
pub(super) struct ClientQuota {
    charge: Arc<ChargeFn>,
    request: Arc<Extensions>,
}

/// The bytes that one copy has taken from a quota.
pub(super) struct Charge {
    quota: ClientQuota,
    bytes: u64,
    guards: Vec<Guard>,
}

impl Charge {
    pub(super) fn new(quota: ClientQuota) -> Self {
        Self { quota, bytes: 0, guards: Vec::new() }
    }

    /// Returns whether the client can pay for this many bytes in total.
    pub(super) fn grow_to(&mut self, bytes: u64) -> bool {
        if bytes <= self.bytes {
            return true;
        }

        let more = (bytes - self.bytes).max(STEP);
        let Some(guard) = (self.quota.charge)(&self.quota.request, more) else { return false };
        self.guards.push(guard);
        self.bytes += more;
        true
    }
}
