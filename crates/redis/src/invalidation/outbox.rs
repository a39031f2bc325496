//! The removals of this node that Redis has not confirmed yet. Their memory is bounded, because
//! removing everything can stand in for any number of keys.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use serde::Serialize;

const MAX_BYTES: usize = 256 * 1024;

/// A batch of this size takes one round trip even on a new TCP connection, so it needs no longer
/// timeout than a check.
const BATCH_BYTES: usize = 8 * 1024;

/// The line of [`Removal::All`]. It is not JSON, so no key has the same line.
pub(super) const ALL: &str = "*";

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Removal {
    /// A key as JSON, which has no line breaks.
    Key(Arc<str>),
    All,
}

impl Removal {
    /// Returns the removal of `key`, or why it cannot be sent. The reason does not contain the key,
    /// which may be secret.
    pub(super) fn of_key(key: &(impl Serialize + ?Sized)) -> Result<Self, String> {
        let json = serde_json::to_string(key)
            .map_err(|error| format!("a key cannot be written as JSON: {error}"))?;

        if json.len() > BATCH_BYTES {
            return Err(format!("a key has {} bytes: expected at most {BATCH_BYTES}", json.len()));
        }
        Ok(Self::Key(json.into()))
    }

    fn line(&self) -> &str {
        match self {
            Self::Key(json) => json,
            Self::All => ALL,
        }
    }
}

/// The removals that go into one entry of the log.
#[derive(Clone, Default)]
pub(super) struct Batch {
    /// One line for each removal.
    pub(super) text: String,
    pub(super) len: u64,
    /// The ticket of its last removal.
    pub(super) ticket: u64,
}

#[derive(Default)]
pub(super) struct Outbox {
    /// The batch that is sent until Redis confirms it. Redis may already have it, so it covers no
    /// later removal.
    sending: Batch,
    /// The later removals, with their tickets.
    queue: VecDeque<(u64, Removal)>,
    /// The removals of `queue`.
    queued: HashSet<Removal>,
    bytes: usize,
    last_ticket: u64,
}

impl Outbox {
    /// Adds a removal, unless a queued one covers it. Returns `false` if it does not fit.
    pub(super) fn push(&mut self, removal: Removal) -> bool {
        if self.queued.contains(&Removal::All) || self.queued.contains(&removal) {
            return true;
        }

        if removal == Removal::All {
            self.queue = VecDeque::new();
            self.queued = HashSet::new();
            self.bytes = 0;
        }

        let bytes = self.bytes + removal.line().len();
        if bytes > MAX_BYTES {
            return false;
        }

        self.bytes = bytes;
        self.last_ticket += 1;
        self.queued.insert(removal.clone());
        self.queue.push_back((self.last_ticket, removal));
        true
    }

    /// Returns the batch to send, which may be empty. It stays the same until
    /// [`confirm`](Self::confirm).
    pub(super) fn batch(&mut self) -> Batch {
        if self.sending.len > 0 {
            return self.sending.clone();
        }

        let batch = &mut self.sending;
        while let Some((ticket, removal)) = self.queue.front()
            && batch.text.len() + removal.line().len() <= BATCH_BYTES
        {
            batch.text.extend([removal.line(), "\n"]);
            batch.len += 1;
            batch.ticket = *ticket;

            self.bytes -= removal.line().len();
            self.queued.remove(removal);
            self.queue.pop_front();
        }

        batch.clone()
    }

    /// Notes that Redis has the batch.
    pub(super) fn confirm(&mut self) {
        self.sending = Batch::default();
    }

    /// Returns a number that the confirmed batches reach once they cover all removals so far.
    pub(super) fn ticket(&self) -> u64 {
        self.last_ticket
    }

    pub(super) fn len(&self) -> u64 {
        self.sending.len + self.queue.len() as u64
    }
}
