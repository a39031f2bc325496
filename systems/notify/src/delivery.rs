//! A delivery: one message to one user on one channel.

use std::fmt;

use common::accounts::random_token;
use common::db;
use common::jobs::{Job, NewJob};
use common::time::now;
use serde::{Deserialize, Serialize};

use crate::shares;
use crate::templates::EventType;
use crate::user::UserName;

/// One message to one user on one channel. Its JSON form, plus the address in `to`, is also the
/// body of its webhook.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Delivery {
    pub(crate) id: DeliveryId,
    pub(crate) channel: Channel,
    #[serde(rename = "person")]
    pub(crate) recipient: UserName,
    #[serde(rename = "type")]
    pub(crate) kind: EventType,
    pub(crate) priority: Priority,
    pub(crate) title: String,
    pub(crate) text: String,
    pub(crate) tags: Vec<String>,
    /// When the event arrived, in milliseconds since the Unix epoch.
    pub(crate) at: i64,
    #[serde(skip)]
    pub(crate) trace: Option<String>,
}

impl Delivery {
    pub(crate) fn is_urgent(&self) -> bool {
        self.priority == Priority::URGENT
    }

    pub(crate) fn queue(&self) -> &'static str {
        let queues = self.channel.queues();
        queues[if self.is_urgent() { queues.len() - 1 } else { 0 }]
    }

    /// Returns the job that sends this delivery. The job counts against `sender`'s share of the
    /// queue.
    pub(crate) fn job(&self, sender: &str) -> NewJob {
        let owner = shares::lane(sender, &self.recipient);
        NewJob::new(&Deliver(self.id.clone())).queue(self.queue()).owner(owner)
    }
}

/// The job that sends a delivery.
#[derive(Serialize, Deserialize)]
pub(crate) struct Deliver(pub(crate) DeliveryId);

impl Job for Deliver {
    const QUEUE: &str = "app";

    fn on_give_up(self, _error: &str) -> Option<NewJob> {
        Some(NewJob::new(&MarkDead(self.0)))
    }
}

/// The job that marks a delivery as dead after the delivery's `Deliver` job has become a dead
/// letter.
#[derive(Serialize, Deserialize)]
pub(crate) struct MarkDead(pub(crate) DeliveryId);

impl Job for MarkDead {
    const QUEUE: &str = "failures";
}

/// The id of an event. Ids sort by time and cannot be guessed. Like a ULID, an id consists of a
/// timestamp and random bits, so nodes need no worker ids.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub(crate) struct EventId(String);

impl EventId {
    pub(crate) const LENGTH: usize = 32;

    pub(crate) fn generate() -> Self {
        Self(format!("e{:011x}{}", now(), &random_token()[..20]))
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let is_id = text.len() == Self::LENGTH && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_id.then(|| Self(text.to_owned()))
    }

    pub(crate) fn on(&self, channel: Channel) -> DeliveryId {
        DeliveryId(format!("{self}-{}", channel.name()))
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The id of a delivery, which is the event's id and the channel, joined by `-`. It is the same in
/// every attempt, so receivers can use it to drop duplicates.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct DeliveryId(String);
db::newtype!(DeliveryId(String));

impl DeliveryId {
    pub(crate) fn event(&self) -> EventId {
        EventId(self.0.split('-').next().unwrap_or_default().to_owned())
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for DeliveryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The priority of a message, from 1 to 5, as in ntfy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Priority(i64);
db::newtype!(Priority(i64));

impl Priority {
    pub(crate) const NORMAL: Self = Self(3);

    /// The highest priority. Urgent messages ignore quiet hours, digests, and the push rate limit.
    /// For push, SMS, and mail, they also have their own queues.
    pub(crate) const URGENT: Self = Self(5);

    pub(crate) fn new(number: i64) -> Option<Self> {
        (1..=5).contains(&number).then_some(Self(number))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Channel {
    Push,
    Sms,
    Mail,
    App,
}
db::text_enum!(Channel { Push = "push", Sms = "sms", Mail = "mail", App = "app" });

impl Channel {
    pub(crate) const ALL: [Self; 4] = [Self::Push, Self::Sms, Self::Mail, Self::App];

    pub(crate) fn name(self) -> &'static str {
        self.queues()[0]
    }

    /// Returns whether messages on this channel must be hidden from someone who only has the
    /// account's credentials. A code in an SMS or a mail is meant to prove that the user also has
    /// the phone or the mailbox.
    pub(crate) fn is_private(self) -> bool {
        matches!(self, Self::Sms | Self::Mail)
    }

    /// Returns the channel's job queues. Urgent messages use the last queue in the list. `App` has
    /// a single queue for all priorities.
    pub(crate) fn queues(self) -> &'static [&'static str] {
        match self {
            Self::Push => &["push", "urgent push"],
            Self::Sms => &["sms", "urgent sms"],
            Self::Mail => &["mail", "urgent mail"],
            Self::App => &["app"],
        }
    }
}

/// The progress of a delivery. A provider's status callbacks can arrive in any order, so a callback
/// can only change the state to one that is listed later here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    Queued,
    /// The delivery's job has become a dead letter.
    Dead,
    /// The delivery waits for the user's quiet hours to end.
    Held,
    /// The delivery is part of a digest.
    Digested,
    /// The user has opted out.
    Stopped,
    /// The delivery's TTL has passed.
    Expired,
    /// The user has no address on this channel, or the channel has no provider.
    Unreachable,
    Sent,
    /// The provider accepted the message, but later failed to deliver it.
    Undelivered,
    Delivered,
    /// The address does not exist. This state comes after `Delivered`, because a mail can bounce
    /// after a server has accepted it.
    Bounced,
    Opened,
    Clicked,
    Unsubscribed,
}
db::text_enum!(State {
    Queued = "queued",
    Dead = "failed",
    Held = "held",
    Digested = "digested",
    Stopped = "stopped",
    Expired = "expired",
    Unreachable = "unreachable",
    Sent = "sent",
    Undelivered = "undelivered",
    Delivered = "delivered",
    Bounced = "bounced",
    Opened = "opened",
    Clicked = "clicked",
    Unsubscribed = "unsubscribed",
});

impl State {
    /// Returns whether a job should still send the delivery.
    pub(crate) fn is_pending(self) -> bool {
        matches!(self, Self::Queued | Self::Dead)
    }

    /// Returns the state's name in the API and in metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Queued => "queued",
            Self::Dead | Self::Undelivered => "failed",
            Self::Held => "held",
            Self::Digested => "digested",
            Self::Stopped => "stopped",
            Self::Expired => "expired",
            Self::Unreachable => "unreachable",
            Self::Sent => "sent",
            Self::Delivered => "delivered",
            Self::Bounced => "bounced",
            Self::Opened => "opened",
            Self::Clicked => "clicked",
            Self::Unsubscribed => "unsubscribed",
        }
    }
}
