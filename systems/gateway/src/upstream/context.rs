//! The context of a request, which the middleware of its route uses.

use std::net::IpAddr;
use std::sync::Arc;

use http::request::Parts;
use parking_lot::Mutex;

use crate::body::budget::Account;
use crate::protocol::client::ClientKey;
use crate::protocol::problem::Problem;
use crate::telemetry::log_entry::Attempt;

/// What a route's middleware needs to know about a request. It is stored in the request's
/// extensions.
#[derive(Debug)]
pub(crate) struct RequestContext {
    /// The address of the client.
    pub(crate) address: IpAddr,
    /// The client whose rate limit applies.
    pub(crate) client: ClientKey,
    /// The account to which the request's memory and disk space are charged.
    pub(crate) account: Account,
    /// The plan of the client, which selects its rate limit.
    pub(crate) plan: Option<Arc<str>>,
    /// The finished attempts to call an upstream. They are kept here until they move into the
    /// request's log entry.
    pub(crate) attempts: Mutex<Vec<Attempt>>,
}

impl RequestContext {
    /// Returns the context of a request. Mirrored requests have none.
    pub(crate) fn of(request: &Parts) -> Option<&Self> {
        request.extensions.get::<Arc<Self>>().map(AsRef::as_ref)
    }

    /// Returns the most recently finished attempt at this upstream.
    pub(crate) fn last_attempt_at(&self, id: &str) -> Option<Attempt> {
        self.attempts.lock().iter().rfind(|attempt| *attempt.upstream == *id).cloned()
    }

    /// Returns whether an attempt has already timed out waiting for this upstream's response.
    pub(crate) fn has_timed_out_at(&self, id: &str) -> bool {
        let attempts = self.attempts.lock();
        attempts
            .iter()
            .any(|it| it.problem == Some(Problem::ResponseTimeout) && *it.upstream == *id)
    }
}
