//! The two connections of a channel to Redis. Both connect when Redis is there, and again after a failure.

use std::time::Duration;

use futures_util::StreamExt;
use redis::aio::{ConnectionManager, ConnectionManagerConfig, PubSub};
use redis::{AsyncCommands, Client, RedisResult};
use tokio::time::{sleep, timeout};

use crate::Error;

/// The time after which a quiet connection is checked, and the time that Redis has to answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The pause between two attempts to subscribe.
const PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone, Debug)]
pub(super) struct Link {
    client: Client,
    sender: ConnectionManager,
    name: &'static str,
}

impl Link {
    pub(super) fn new(url: &str, name: &'static str) -> RedisResult<Self> {
        let client = Client::open(url)?;
        // Requests must not wait while Redis is down.
        let config = ConnectionManagerConfig::new().set_number_of_retries(0);
        let sender = ConnectionManager::new_lazy_with_config(client.clone(), config)?;
        Ok(Self { client, sender, name })
    }

    pub(super) async fn send(&self, text: &str) -> RedisResult<()> {
        let mut sender = self.sender.clone();
        match sender.publish(self.name, text).await {
            // The first command after an outage only finds out that the old connection has failed.
            Err(error) if !error.is_timeout() => sender.publish(self.name, text).await,
            result => result,
        }
    }

    /// Calls `connected` for each new connection, and `receive` for each text. Never returns.
    pub(super) async fn listen(&self, connected: impl Fn(), receive: impl Fn(String)) {
        let mut has_warned = false;
        loop {
            let result = match self.subscribe().await {
                Ok(connection) => {
                    if std::mem::take(&mut has_warned) {
                        tracing::info!("connected to the other nodes");
                    }
                    connected();
                    read(connection, &receive).await
                }
                Err(error) => Err(error),
            };
            if let (Err(error), false) = (result, has_warned) {
                tracing::warn!(%error, "no connection to the other nodes through Redis");
                has_warned = true;
            }
            sleep(PAUSE).await;
        }
    }

    async fn subscribe(&self) -> Result<PubSub, Error> {
        let mut connection = timeout(TIMEOUT, self.client.get_async_pubsub()).await??;
        timeout(TIMEOUT, connection.subscribe(self.name)).await??;
        Ok(connection)
    }
}

/// Reads messages until the connection ends.
async fn read(connection: PubSub, receive: &impl Fn(String)) -> Result<(), Error> {
    let (mut commands, mut messages) = connection.split();
    loop {
        match timeout(TIMEOUT, messages.next()).await {
            Ok(Some(message)) => receive(message.get_payload()?),
            Ok(None) => return Ok(()),
            // A server that has lost its power does not close its connections.
            Err(_) => timeout(TIMEOUT, commands.ping::<()>()).await??,
        }
    }
}
