//! The subscriptions of one socket, and the command `subscribe`.

use std::collections::{HashMap, VecDeque};

use common::problem::invalid;
use serde::Deserialize;
use serde_json::json;

use super::protocol::{Answer, Command, Position};
use crate::app::App;
use crate::db::members::Membership;
use crate::error::{Result, not_a_member};
use crate::failover::Epoch;
use crate::fanout::SharedSnapshot;
use crate::ids::UserName;
use crate::receipts::Recipient;
use crate::subscription::{Channel, Subscription, Topic, Update};

pub(super) const MAX_SUBSCRIPTIONS: usize = 512;

#[derive(Deserialize)]
struct Subscribe {
    channel: Channel,
    #[serde(default)]
    recover: bool,
    #[serde(flatten)]
    position: Position,
}

pub(super) struct Subscriptions<'a> {
    app: &'a App,
    user: &'a UserName,
    epoch: &'a Epoch,
    /// In round-robin order.
    all: VecDeque<Subscription>,
}

impl<'a> Subscriptions<'a> {
    pub(super) fn new(app: &'a App, user: &'a UserName, epoch: &'a Epoch) -> Self {
        Self { app, user, epoch, all: VecDeque::new() }
    }

    /// Returns an answer for each command. One query checks all memberships, so a client that reconnects costs little
    /// more with 200 conversations than with one.
    pub(super) async fn add(&mut self, commands: &[Command]) -> Result<Vec<Answer>> {
        let requests: Vec<Result<Subscribe>> = commands.iter().map(Command::parameters).collect();
        let ids: Vec<_> = requests.iter().flatten().map(|it| &it.channel.conversation).collect();

        let memberships = self.app.memberships.among(self.user, &ids).await?;
        let snapshots = self.app.fanout.follow(&memberships).await?;
        let found = memberships.iter().zip(&snapshots);
        let found: HashMap<_, _> = found.map(|pair| (&pair.0.id, pair)).collect();

        let answers = requests.into_iter().map(|request| {
            let request = request?;
            self.remove(&request.channel);

            let found = found.get(&request.channel.conversation);
            let (membership, snapshot) = found.ok_or_else(not_a_member)?;
            self.start(&request, membership, snapshot)
        });
        Ok(answers.collect())
    }

    /// Returns whether the socket had this subscription.
    pub(super) fn remove(&mut self, channel: &Channel) -> bool {
        let index = self.all.iter().position(|subscription| subscription.channel == *channel);
        index.and_then(|index| self.all.remove(index)).is_some()
    }

    /// Returns the next thing that the client lacks. The subscriptions take turns (round robin), so that one long
    /// backlog does not hold up the other conversations.
    pub(super) fn next_update(&mut self) -> Option<(Channel, Update)> {
        for _ in 0..self.all.len() {
            self.all.rotate_left(1);
            let subscription = self.all.back_mut()?;
            if let Some(update) = subscription.next(self.user) {
                return Some((subscription.channel.clone(), update));
            }
        }
        None
    }

    pub(super) fn record_ping(&mut self) {
        self.all.iter_mut().for_each(Subscription::record_ping);
    }

    /// Stores the receipts for all messages before the last ping.
    pub(super) fn confirm(&mut self) {
        for subscription in &mut self.all {
            store_receipt(self.app, self.user, self.epoch, subscription);
        }
    }

    /// Starts after the client's position, or else after the last delivered message. The missed messages follow the
    /// reply like new ones, so their number has no limit.
    fn start(
        &mut self,
        request: &Subscribe,
        membership: &Membership,
        snapshot: &SharedSnapshot,
    ) -> Answer {
        if self.all.len() >= MAX_SUBSCRIPTIONS {
            let expected = format!("at most {MAX_SUBSCRIPTIONS} channels per socket");
            return Err(invalid("channel", expected));
        }

        let topic = request.channel.topic;
        let has_history = topic == Topic::Messages;
        let last = membership.head.last_seq;
        let recovered = request.position.seq_in(self.epoch, last);
        let recovered = recovered.filter(|_| request.recover && has_history);
        let start = recovered.unwrap_or(membership.receipt.delivered.min(last));

        let mut subscription = Subscription::new(topic, membership, snapshot.clone(), start);
        // The position replaces a pong that was lost with the last connection.
        store_receipt(self.app, self.user, self.epoch, &mut subscription);
        self.all.push_back(subscription);

        Ok(json!({
            "recoverable": has_history,
            "positioned": has_history,
            "epoch": **self.epoch,
            "offset": start,
            "was_recovering": request.recover,
            "recovered": recovered.is_some(),
        }))
    }
}

fn store_receipt(app: &App, user: &UserName, epoch: &Epoch, subscription: &mut Subscription) {
    let Some(seq) = subscription.confirm() else { return };

    let conversation = subscription.channel.conversation.clone();
    let recipient = Recipient { conversation, user: user.clone(), epoch: epoch.clone() };
    if app.receipts.put(recipient, seq).is_err() {
        tracing::warn!("dropped a receipt: too many wait for the database");
    }
}
