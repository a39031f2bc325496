//! A store and a request for tests.

use std::collections::HashMap;
use std::convert::Infallible;
use std::future::ready;
use std::sync::{Arc, Mutex};

use voussoir_core::{ManualClock, Nanos};
use voussoir_ratelimit::client_key::ClientKey;
use voussoir_ratelimit::rules::RuleRequest;
use voussoir_ratelimit::shared::{LimitStore, StoreEntry, StoreReply, StoredState};

/// A store in memory. Its clones share the states.
#[derive(Clone)]
pub(crate) struct MemoryStore {
    states: Arc<Mutex<HashMap<String, StoredState>>>,
    clock: ManualClock,
}

impl MemoryStore {
    pub(crate) fn with_clock(clock: ManualClock) -> Self {
        Self { states: Arc::default(), clock }
    }
}

impl LimitStore for MemoryStore {
    type Error = Infallible;

    fn check(
        &self,
        entries: &[StoreEntry],
        cost: u32,
    ) -> impl Future<Output = Result<StoreReply, Infallible>> + Send {
        let mut states = self.states.lock().unwrap();
        let now = self.clock.now().as_nanos() / 1000 * 1000;
        let before =
            entries.iter().map(|entry| states.get(&entry.key).cloned().unwrap_or_default());
        let reply = StoreReply { now: Nanos::from_nanos(now), states: before.collect() };
        let mut after = reply.clone();
        let _ = after.decide(entries, cost);
        states.extend(entries.iter().map(|entry| entry.key.clone()).zip(after.states));
        ready(Ok(reply))
    }

    fn reset(&self, entries: &[StoreEntry]) -> impl Future<Output = Result<(), Infallible>> + Send {
        let mut states = self.states.lock().unwrap();
        for entry in entries {
            states.remove(&entry.key);
        }
        ready(Ok(()))
    }
}

/// A [`RuleRequest`] made of plain values.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RequestInfo<'a> {
    pub(crate) method: &'a str,
    pub(crate) path: &'a str,
    pub(crate) client: Option<ClientKey>,
    pub(crate) headers: &'a [(&'a str, &'a str)],
    pub(crate) attributes: &'a [(&'a str, &'a str)],
}

impl RuleRequest for RequestInfo<'_> {
    fn method(&self) -> &str {
        self.method
    }

    fn path(&self) -> &str {
        self.path
    }

    fn client(&self) -> Option<ClientKey> {
        self.client
    }

    fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(found, _)| found.eq_ignore_ascii_case(name));
        found.map(|(_, value)| *value)
    }

    fn attribute(&self, name: &str) -> Option<&str> {
        self.attributes.iter().find(|(found, _)| *found == name).map(|(_, value)| *value)
    }
}
