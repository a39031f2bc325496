//! The order of the attempts that wait for the rate limit, without locks and clocks.
//!
//! Clients take turns by the cost of their attempts, as in self-clocked fair queueing (Golestani, 1994). Each priority
//! has its own virtual clock, and a retry is a new arrival. So no attempt is served out of turn.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

#[derive(Default)]
pub(super) struct Turns {
    /// The priorities and clients that have attempts in the line. Attempts without a key count as one client.
    backlogs: BTreeMap<(u8, Option<u64>), Backlog>,
    /// The highest turn that has been served in each priority.
    current: BTreeMap<u8, u64>,
}

#[derive(Default)]
struct Backlog {
    /// The cost of the client's attempts in the line. An attempt that leaves unserved is no longer charged.
    cost: u64,
    last_turn: u64,
}

/// The turn of one attempt.
#[derive(Clone, Copy)]
pub(super) struct Turn {
    /// Within a priority, the lowest number goes first.
    pub(super) number: u64,
    priority: u8,
    client: Option<u64>,
    cost: u64,
}

impl Turns {
    /// Returns the turn of a new attempt, behind those of its client. It must [`leave`](Self::leave) in the end.
    ///
    /// `cost` is at least 1, so only an empty backlog costs nothing.
    pub(super) fn join(&mut self, priority: u8, client: Option<u64>, cost: u32) -> Turn {
        let cost = u64::from(cost);
        let current = self.current.get(&priority).copied().unwrap_or(0);

        let backlog = self.backlogs.entry((priority, client)).or_default();
        backlog.cost += cost;
        backlog.last_turn = backlog.last_turn.max(current.saturating_add(backlog.cost));

        Turn { number: backlog.last_turn, priority, client, cost }
    }

    /// Notes that an attempt has got its tokens.
    pub(super) fn serve(&mut self, turn: Turn) {
        let current = self.current.entry(turn.priority).or_default();
        *current = turn.number.max(*current);
    }

    pub(super) fn leave(&mut self, turn: Turn) {
        if let Entry::Occupied(mut backlog) = self.backlogs.entry((turn.priority, turn.client)) {
            backlog.get_mut().cost -= turn.cost;
            if backlog.get().cost == 0 {
                backlog.remove();
            }
        }
    }
}
