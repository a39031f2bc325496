//! A delivery: one message to one person on one channel.

use common::accounts::random_token;
use common::jobs::{Job, NewJob};
use common::time::now;
use serde::{Deserialize, Serialize};

/// The default priority. Priorities range from 1 to 5, as in ntfy.
pub(crate) const NORMAL: i64 = 3;

/// The priority that has queues of its own, and ignores quiet hours, digests, and the limit.
pub(crate) const URGENT: i64 = 5;

/// The type of the deliveries that contain other deliveries.
pub(crate) const DIGEST: &str = "digest";

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Delivery {
    /// The id of the event, `-`, and the channel. Receivers see it in all attempts.
    pub(crate) id: String,
    pub(crate) channel: Channel,
    pub(crate) person: String,
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) priority: i64,
    pub(crate) title: String,
    pub(crate) text: String,
    pub(crate) tags: Vec<String>,
    /// The arrival of the event, in milliseconds since 1970.
    pub(crate) at: i64,
    #[serde(skip)]
    pub(crate) trace: Option<String>,
}

impl Delivery {
    pub(crate) fn event(&self) -> &str {
        self.id.split('-').next().unwrap_or_default()
    }

    pub(crate) fn is_urgent(&self) -> bool {
        self.priority == URGENT
    }

    pub(crate) fn job(&self) -> NewJob {
        let queue = self.channel.queues()[usize::from(self.is_urgent())];
        NewJob::new(&Deliver(self.id.clone())).queue(queue)
    }
}

/// The job that sends the delivery with this id. Each channel and priority has a queue of its own.
#[derive(Serialize, Deserialize)]
pub(crate) struct Deliver(pub(crate) String);

impl Job for Deliver {
    const QUEUE: &str = "app";
}

/// Returns an id that sorts by time and cannot be guessed.
pub(crate) fn new_event_id() -> String {
    format!("e{:011x}{}", now(), &random_token()[..20])
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Channel {
    Push,
    Sms,
    Mail,
    App,
}

impl Channel {
    pub(crate) const ALL: [Self; 4] = [Self::Push, Self::Sms, Self::Mail, Self::App];

    /// Returns the queue of normal messages, and the queue of urgent messages.
    pub(crate) fn queues(self) -> [&'static str; 2] {
        match self {
            Self::Push => ["push", "urgent push"],
            Self::Sms => ["sms", "urgent sms"],
            Self::Mail => ["mail", "urgent mail"],
            Self::App => ["app", "urgent app"],
        }
    }

    pub(crate) fn delivery_id(self, event: &str) -> String {
        format!("{event}-{}", self.queues()[0])
    }
}

/// The progress of a delivery. A callback can only move it down this list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    Queued,
    /// Its job is a dead letter.
    Failed,
    /// It waits for the end of the quiet hours.
    Held,
    /// It is part of a digest.
    Digested,
    /// The person has opted out.
    Stopped,
    /// The person has no valid address on this channel, or the channel has no provider.
    Unreachable,
    Sent,
    Delivered,
    Opened,
    Clicked,
    Unsubscribed,
}

/// How often a person wants messages of a type on a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Mode {
    Now,
    Digest,
    Off,
}
