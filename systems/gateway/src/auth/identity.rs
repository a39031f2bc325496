//! The identity of a client, as established by its API key or token.

use std::sync::Arc;

/// An authenticated client.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) name: Arc<str>,
    /// The client's plan, which selects its rate limit.
    pub(crate) plan: Option<Arc<str>>,
    pub(crate) scopes: Vec<String>,
}

impl Identity {
    /// Estimates the memory that the name, the plan, and the scopes take.
    pub(super) fn memory_bytes(&self) -> u64 {
        let scopes: usize = self.scopes.iter().map(|scope| size_of::<String>() + scope.len()).sum();
        (self.name.len() + self.plan.as_deref().map_or(0, str::len) + scopes) as u64
    }
}
