//! The client on whose behalf a task works.
//!
//! Shared resources, such as the database, give each client a fair share. They get the client from
//! the task-local [`Client::current`], so handlers need not pass it around. The server sets it for
//! each request, and a job worker sets it if the jobs that it runs together have one owner.

use std::fmt;
use std::sync::Arc;

tokio::task_local! {
    static CURRENT: Option<Client>;
}

/// An account, or the network of an anonymous client. Cloning is cheap.
///
/// ```
/// use common::client::Client;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// let seen = Client::account("ada").scope(async { Client::current() }).await;
/// assert_eq!(seen, Some(Client::account("ada")));
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Client(Arc<str>);

impl Client {
    /// Returns the client that has authenticated as this account.
    pub fn account(name: &str) -> Self {
        Self(format!("account:{name}").into())
    }

    /// Returns the client that all anonymous requests from this network count as.
    pub fn network(network: impl fmt::Display) -> Self {
        Self(format!("network:{network}").into())
    }

    /// Returns a client with its own limits, for requests from `network` that are associated with
    /// `account` but must not use up the account's limits. `tie` names the association, such as
    /// `returning` for credentials that were not verified recently.
    pub(crate) fn within(network: &str, tie: &str, account: &str) -> Self {
        Self(format!("network:{network} {tie}:{account}").into())
    }

    /// Restores a client from the string that [`as_str`](Self::as_str) returned.
    pub fn from_stored(stored: &str) -> Self {
        Self(stored.into())
    }

    /// Returns the client of the running task, or `None` for the node's own background work.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok().flatten()
    }

    /// Runs `work` on behalf of this client. If `work` spawns tasks, wrap them in [`inherit`] to
    /// keep the client.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(Some(self), work)
    }

    /// Returns the kind and the name, such as `account:ada`.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Makes `work` keep the current client when it runs in another task, as with `tokio::spawn`.
/// `work` also keeps the current task's access to the [disk reserve](crate::disk).
pub fn inherit<F: Future>(work: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(Client::current(), crate::disk::inherit(work))
}
