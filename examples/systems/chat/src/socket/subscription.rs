//! The place of a socket in a conversation. It is a number and not a queue, so it cannot overflow, and it
//! cannot skip or repeat a message.

use std::ops::RangeInclusive;

use crate::hub::SharedSnapshot;
use crate::protocol::Channel;
use crate::tables::members::{Members, Membership, Progress};

const MESSAGES_PER_FRAME: i64 = 16;

pub(super) struct Subscription {
    pub(super) channel: Channel,
    snapshot: SharedSnapshot,
    /// The first version of the members that is news. Older snapshots may not know the subscriber yet.
    next_version: i64,
    is_member: bool,
    receipts: Option<Progress>,
    /// The last message that was sent, that a ping has followed, and that a pong has confirmed.
    sent: i64,
    pinged: i64,
    confirmed: i64,
}

pub(super) enum Update {
    Messages(RangeInclusive<i64>),
    Receipts(Progress),
    Removed,
}

impl Subscription {
    /// Creates a subscription for a client that has the messages up to `offset`.
    pub(super) fn new(
        channel: Channel,
        snapshot: SharedSnapshot,
        membership: Membership,
        offset: i64,
    ) -> Self {
        Self {
            channel,
            snapshot,
            next_version: membership.members_version,
            is_member: false,
            receipts: None,
            sent: offset,
            pinged: offset,
            confirmed: membership.progress.delivered,
        }
    }

    /// Returns the next thing that the client lacks, and counts it as sent.
    pub(super) fn next(&mut self, person: &str) -> Option<Update> {
        let snapshot = self.snapshot.lock().clone();
        let has_new_members = snapshot.members_version >= self.next_version;
        if has_new_members {
            self.next_version = snapshot.members_version + 1;
            self.is_member = snapshot.members.contains_key(person);
        }
        match self.channel {
            _ if !self.is_member => has_new_members.then_some(Update::Removed),
            Channel::Chat(_) if self.sent < snapshot.last_seq => {
                let first = self.sent + 1;
                self.sent = snapshot.last_seq.min(self.sent + MESSAGES_PER_FRAME);
                Some(Update::Messages(first..=self.sent))
            }
            Channel::Receipts(_) if has_new_members => {
                let receipts = slowest_other(&snapshot.members, person)?;
                (self.receipts.replace(receipts) != Some(receipts))
                    .then_some(Update::Receipts(receipts))
            }
            _ => None,
        }
    }

    pub(super) fn record_ping(&mut self) {
        self.pinged = self.sent;
    }

    /// Counts all messages before the last ping as delivered. Returns the last one if that is news.
    pub(super) fn confirm(&mut self) -> Option<i64> {
        (self.confirmed < self.pinged).then(|| {
            self.confirmed = self.pinged;
            self.confirmed
        })
    }
}

fn slowest_other(members: &Members, person: &str) -> Option<Progress> {
    let others = members.iter().filter(|(name, _)| *name != person).map(|(_, progress)| *progress);
    others.reduce(|a, b| Progress {
        delivered: a.delivered.min(b.delivered),
        read: a.read.min(b.read),
    })
}
