//! A subscription tracks how far a socket has got in a conversation. It is a cursor and not a
//! queue, so it cannot overflow, and it cannot skip or repeat a message. The same cursor delivers
//! new messages, and catches up after a lost connection or when an app starts.

use std::ops::RangeInclusive;

use crate::db::members::{Members, Membership, Receipt};
use crate::fanout::SharedSnapshot;
use crate::ids::{ConversationId, MembersVersion, Seq, UserName};

const MESSAGES_PER_UPDATE: i64 = 16;

/// What a client can subscribe to.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Channel {
    pub(crate) topic: Topic,
    pub(crate) conversation: ConversationId,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Topic {
    Messages,
    /// How far the slowest of the other members has received and read the conversation. Members who
    /// have blocked the subscriber do not count.
    Receipts,
}

pub(crate) struct Subscription {
    pub(crate) channel: Channel,
    snapshot: SharedSnapshot,
    /// The lowest version of the member list that this subscription has not processed yet.
    /// Snapshots with a lower version are not used to check membership, because they may be from
    /// before the subscriber joined.
    next_version: MembersVersion,
    is_member: bool,
    /// The receipt that was sent last.
    receipt: Option<Receipt>,
    /// The last message that existed before the subscription.
    backlog_end: Seq,
    /// `sent` is the last message that was sent to the client. `pinged` is the value of `sent` at
    /// the last ping, and `confirmed` is the last message that the client has confirmed with a
    /// pong.
    sent: Seq,
    pinged: Seq,
    confirmed: Seq,
}

pub(crate) enum Update {
    /// A range that starts with a message from before the client subscribed. Other sockets are
    /// unlikely to need the same range.
    Backlog(RangeInclusive<Seq>),
    /// New messages, which the other sockets of the conversation also need.
    Live(RangeInclusive<Seq>),
    Receipt(Receipt),
    Removed,
}

impl Subscription {
    /// Creates a subscription for a client that has the messages up to `start`.
    pub(crate) fn new(
        topic: Topic,
        membership: &Membership,
        snapshot: SharedSnapshot,
        start: Seq,
    ) -> Self {
        Self {
            channel: Channel { topic, conversation: membership.id.clone() },
            snapshot,
            next_version: membership.head.members_version,
            is_member: false,
            receipt: None,
            backlog_end: membership.head.last_seq,
            sent: start,
            pinged: start,
            confirmed: membership.receipt.delivered,
        }
    }

    /// Returns the next update to send to the client, and records it as sent.
    pub(crate) fn next(&mut self, user: &UserName) -> Option<Update> {
        let snapshot = self.snapshot.lock().clone();
        let head = snapshot.head;

        let has_new_members = head.members_version >= self.next_version;
        if has_new_members {
            self.next_version = MembersVersion(head.members_version.0 + 1);
            self.is_member = snapshot.members.contains_key(user);
        }
        if !self.is_member {
            return has_new_members.then_some(Update::Removed);
        }

        match self.channel.topic {
            Topic::Messages if self.sent < head.last_seq => {
                let first = self.sent.plus(1);
                self.sent = head.last_seq.min(self.sent.plus(MESSAGES_PER_UPDATE));
                let update = if first <= self.backlog_end { Update::Backlog } else { Update::Live };
                Some(update(first..=self.sent))
            }
            Topic::Receipts if has_new_members => {
                let receipt = slowest_other(&snapshot.members, user)?;
                let is_new = self.receipt.replace(receipt) != Some(receipt);
                is_new.then_some(Update::Receipt(receipt))
            }
            Topic::Messages | Topic::Receipts => None,
        }
    }

    pub(crate) fn record_ping(&mut self) {
        self.pinged = self.sent;
    }

    /// Handles a pong by counting all messages that were sent before the last ping as delivered.
    /// Returns the last such message, or `None` if the client had already confirmed it.
    pub(crate) fn confirm(&mut self) -> Option<Seq> {
        (self.confirmed < self.pinged).then(|| {
            self.confirmed = self.pinged;
            self.confirmed
        })
    }
}

fn slowest_other(members: &Members, user: &UserName) -> Option<Receipt> {
    let others = members.iter().filter(|(name, _)| *name != user);
    others.filter_map(|(_, member)| member.receipt_for(user)).reduce(|one, other| Receipt {
        delivered: one.delivered.min(other.delivered),
        read: one.read.min(other.read),
    })
}
