//! This node's removals that Redis has not confirmed yet. If too many keys are waiting, one
//! instruction to clear the whole cache replaces them.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use serde::Serialize;

const MAX_BYTES: usize = 256 * 1024;

/// The size limit for a batch of removals. This much can be sent in one round trip even on a new
/// TCP connection, so the short timeout for rate limit checks is enough.
const BATCH_BYTES: usize = 8 * 1024;

/// How [`Removal::All`] is written in a batch. It is not JSON, so it cannot be mistaken for a key.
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

#[derive(Clone, Default)]
pub(super) struct Batch {
    /// One line for each removal.
    pub(super) text: String,
    pub(super) len: u64,
    /// The sequence number of the last removal in the batch.
    pub(super) ticket: u64,
}

#[derive(Default)]
pub(super) struct Outbox {
    /// The batch that is sent, and resent, until Redis confirms it. Other nodes may already have
    /// applied it, so a new removal must be queued even if this batch contains the same key.
    sending: Batch,
    /// The removals that have not been sent yet, each with its sequence number (ticket).
    queue: VecDeque<(u64, Removal)>,
    queued: HashSet<Removal>,
    bytes: usize,
    last_ticket: u64,
}

impl Outbox {
    /// Queues a removal, unless the same removal or `Removal::All` is already queued. Returns
    /// `false` if the outbox is full.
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

    /// Returns the batch to send. Unless it is empty, it stays the same until `confirm`.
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

    pub(super) fn confirm(&mut self) {
        self.sending = Batch::default();
    }

    /// Returns the sequence number of the newest removal, for which `flush` waits.
    pub(super) fn ticket(&self) -> u64 {
        self.last_ticket
    }

    pub(super) fn len(&self) -> u64 {
        self.sending.len + self.queue.len() as u64
    }
}
