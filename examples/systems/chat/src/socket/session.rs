//! The loop of a connected socket: it sends what the client lacks, and runs its commands one by one.

use std::convert::Infallible;

use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::client::Client;
use super::subscription::{Subscription, Update};
use super::window::{IDLE_PING, Window};
use super::wire::Wire;
use crate::app::App;
use crate::protocol::{Close, Command, PING};

struct Session<'a> {
    client: Client<'a>,
    wire: &'a mut Wire,
    window: Window,
}

/// Answers `connect`, and serves the socket until there is a reason to close it.
pub(super) async fn run(
    app: &App,
    person: &str,
    wire: &mut Wire,
    connect: Command,
) -> Result<Infallible, Close> {
    let client = Client::new(app, person);
    client.count(1)?;
    let online = app.presence.connect(person).ok_or(Close::TOO_MANY_SOCKETS)?;
    let version = env!("CARGO_PKG_VERSION");
    let result = json!({ "client": client.socket, "version": version, "ping": IDLE_PING.as_secs(), "pong": true });
    wire.send(connect.reply(Ok(result))).await?;
    drop(connect);

    let mut session = Session { client, wire, window: Window::new() };
    loop {
        session.send_updates().await?;
        session.ping_if_due().await?;
        tokio::select! {
            // A pong that waits behind commands is not late.
            biased;
            line = session.wire.next_line() => session.receive(line?).await?,
            () = sleep_until(session.window.deadline()) => if session.window.expects_pong() {
                return Err(Close::SLOW);
            },
            () = online.wake.notified() => {}
        }
    }
}

impl Session<'_> {
    /// The subscriptions take turns, so that one long backlog does not hold up the other conversations.
    async fn send_updates(&mut self) -> Result<(), Close> {
        let Client { app, person, subscriptions, .. } = &mut self.client;
        let mut up_to_date = 0;
        while up_to_date < subscriptions.len() && self.window.has_room() {
            subscriptions.rotate_left(1);
            let Some(update) = subscriptions[0].next(person) else {
                up_to_date += 1;
                continue;
            };
            up_to_date = 0;
            let channel = &subscriptions[0].channel;
            let frame = match update {
                Update::Messages(numbers) => {
                    app.history.frame(channel.id(), numbers).await.map_err(|error| {
                        tracing::warn!(%error, "cannot read messages");
                        Close::UNAVAILABLE
                    })?
                }
                Update::Receipts(receipts) => {
                    channel.push("pub", &json!({ "data": receipts })).into()
                }
                Update::Removed => {
                    // After a code below 2500, clients do not subscribe again.
                    let line =
                        channel.push("unsubscribe", &json!({ "code": 2000, "reason": "removed" }));
                    subscriptions.pop_front();
                    line.into()
                }
            };
            self.window.record_frame(frame.len());
            self.wire.send(frame).await?;
        }
        Ok(())
    }

    async fn ping_if_due(&mut self) -> Result<(), Close> {
        if self.window.expects_pong() || Instant::now() < self.window.deadline() {
            return Ok(());
        }
        self.window.record_ping();
        self.client.subscriptions.iter_mut().for_each(Subscription::record_ping);
        self.wire.send(PING).await
    }

    async fn receive(&mut self, line: Option<String>) -> Result<(), Close> {
        let Some(line) = line else { return self.client.count(1) };
        match Command::parse(&line)? {
            None if self.window.expects_pong() => {
                self.window.record_pong();
                self.client.confirm();
                Ok(())
            }
            None => self.client.count(1),
            Some(command) => {
                // In a box, so that idle sockets stay small.
                let reply = Box::pin(self.client.answer(&command)).await?;
                self.wire.send(reply).await
            }
        }
    }
}
