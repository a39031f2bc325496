//! Tracks the clients whose writes are slow, and makes them pause.
//!
//! All writes share one connection. Giving clients fair turns on it is not enough, because a
//! running write cannot be preempted. A client that always has a slow write queued would start one
//! whenever the connection is briefly free, and would thus delay every write of the other clients.
//! While others are active, a client must therefore pause after a slow write for as long as that
//! write took, up to `MAX_PAUSE`.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::client::Client;

const SLOW: Duration = Duration::from_millis(50);

/// How long a client counts as slow after a slow write, and as active after any write.
const MEMORY: Duration = Duration::from_secs(10);

/// The longest pause. It is shorter than `MAX_WAIT`, the limit on waiting for the connection, so
/// that a paused client still has time to get its turn afterward.
const MAX_PAUSE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct SlowClients {
    /// The last slow write of each client. An entry is only needed for the duration `MEMORY`.
    /// Writes run one at a time, so only about `MEMORY / SLOW` slow writes fit into that time, and
    /// the map stays small.
    writes: HashMap<Client, SlowWrite>,
    /// The last two distinct clients that have written, each with the time of its latest write. The
    /// most recent client is first.
    active: [Option<(Client, Instant)>; 2],
}

struct SlowWrite {
    ended: Instant,
    took: Duration,
}

impl SlowClients {
    /// Records a write. The node's own background work has no client, and never has to pause.
    pub(super) fn record(&mut self, client: Option<Client>, started: Instant, ended: Instant) {
        let Some(client) = client else { return };

        let took = ended - started;
        if took >= SLOW {
            self.writes.retain(|_, write| ended < write.ended + MEMORY);
            self.writes.insert(client.clone(), SlowWrite { ended, took });
        }

        if self.active[0].as_ref().is_some_and(|(latest, _)| *latest != client) {
            self.active.swap(0, 1);
        }
        self.active[0] = Some((client, ended));
    }

    pub(super) fn contains(&self, client: Option<&Client>, now: Instant) -> bool {
        let write = client.and_then(|client| self.writes.get(client));
        write.is_some_and(|write| now < write.ended + MEMORY)
    }

    /// Returns the time at which the client's pause ends, or `None` if the client does not have to
    /// pause now.
    pub(super) fn pause_of(&self, client: Option<&Client>, now: Instant) -> Option<Instant> {
        let client = client?;
        let write = self.writes.get(client)?;
        let end = write.ended + write.took.min(MAX_PAUSE);

        let mut active = self.active.iter().flatten();
        let has_company = active.any(|(other, seen)| other != client && now < *seen + MEMORY);
        (has_company && now < end).then_some(end)
    }
}
