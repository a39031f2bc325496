//! A connected client, its subscriptions, and its receipts.

use std::collections::VecDeque;

use common::accounts::random_token;
use common::problem::invalid;
use http::StatusCode;
use serde::Deserialize;
use serde_json::json;

use super::commands::{self, Answer, Target};
use super::subscription::Subscription;
use crate::app::App;
use crate::id::Id;
use crate::problems::not_a_member;
use crate::protocol::{Channel, Close, Command, Position};
use crate::receipts::Receiver;
use crate::tables::{conversations, members};

const MAX_SUBSCRIPTIONS: usize = 512;

pub(super) struct Client<'a> {
    pub(super) app: &'a App,
    pub(super) person: &'a str,
    pub(super) socket: String,
    pub(super) subscriptions: VecDeque<Subscription>,
}

#[derive(Deserialize)]
struct Subscribe {
    channel: Channel,
    #[serde(default)]
    recover: bool,
    #[serde(flatten)]
    position: Position,
}

impl<'a> Client<'a> {
    pub(super) fn new(app: &'a App, person: &'a str) -> Self {
        Self { app, person, socket: random_token(), subscriptions: VecDeque::new() }
    }

    /// Counts input toward the limit that ends a flood.
    pub(super) fn count(&self, cost: u32) -> Result<(), Close> {
        let decision = self.app.limits.commands.check_n(self.person, cost);
        if decision.is_allowed() { Ok(()) } else { Err(Close::FLOOD) }
    }

    /// Runs a command, and returns the line with its reply.
    pub(super) async fn answer(&mut self, command: &Command) -> Result<String, Close> {
        let (route, cost) = match command.method.as_str() {
            // These commands read many rows.
            method @ ("history" | "presence" | "presence_stats") => (method, 5),
            method @ ("subscribe" | "unsubscribe" | "publish" | "rpc") => (method, 1),
            _ => ("unknown", 1),
        };
        self.count(cost)?;
        let status = |answer: &Answer| {
            answer.as_ref().err().map_or(StatusCode::OK, |problem| problem.status)
        };
        let metrics = &self.app.metrics;
        Ok(command.reply(metrics.measure(route, self.run(command), status).await))
    }

    /// Stores the receipts for all messages before the last ping.
    pub(super) fn confirm(&mut self) {
        let mut subscriptions = std::mem::take(&mut self.subscriptions);
        for subscription in &mut subscriptions {
            self.store_receipt(subscription);
        }
        self.subscriptions = subscriptions;
    }

    fn store_receipt(&self, subscription: &mut Subscription) {
        let Some(seq) = subscription.confirm() else { return };
        let id = subscription.channel.id().clone();
        let receiver = Receiver { id, person: self.person.to_owned() };
        if self.app.receipts.put(receiver, seq).is_err() {
            tracing::warn!("dropped a receipt: too many wait for the database");
        }
    }

    async fn run(&mut self, command: &Command) -> Answer {
        match command.method.as_str() {
            "subscribe" => self.subscribe(command.parameters()?).await,
            "unsubscribe" => {
                let Target { channel } = command.parameters()?;
                self.subscriptions.retain(|subscription| subscription.channel != channel);
                Ok(json!({}))
            }
            _ => commands::run(self.app, self.person, command).await,
        }
    }

    /// Starts after the client's position, or else after the last delivered message. The missed messages
    /// follow the reply like new ones, so their number has no limit.
    async fn subscribe(&mut self, Subscribe { channel, recover, position }: Subscribe) -> Answer {
        let (App { store, hub, epoch, .. }, id) = (self.app, channel.id());
        self.subscriptions.retain(|subscription| subscription.channel != channel);
        if self.subscriptions.len() >= MAX_SUBSCRIPTIONS {
            return Err(invalid(
                "channel",
                format!("at most {MAX_SUBSCRIPTIONS} channels per socket"),
            ));
        }
        let membership = match members::check(store, id, self.person).await {
            Err(problem) if problem == not_a_member() && *id == Id::inbox(self.person) => {
                conversations::open_inbox(store, self.person).await?;
                members::check(store, id, self.person).await?
            }
            membership => membership?,
        };
        let has_history = matches!(channel, Channel::Chat(_));
        let recovered =
            position.offset_in(epoch, membership.last_seq).filter(|_| recover && has_history);
        let offset = recovered.unwrap_or(membership.progress.delivered);
        let mut subscription =
            Subscription::new(channel.clone(), hub.watch(id), membership, offset);
        // The position replaces a pong that was lost with the last connection.
        self.store_receipt(&mut subscription);
        self.subscriptions.push_back(subscription);
        Ok(json!({
            "recoverable": has_history,
            "positioned": has_history,
            "epoch": epoch,
            "offset": offset,
            "was_recovering": recover,
            "recovered": recovered.is_some(),
        }))
    }
}
