//! A connection that is replaced if the server does not answer.
//!
//! `ConnectionManager` connects again only after an error. If the machine of the server vanishes, there is no
//! error for up to 15 minutes, although another machine may have taken its address.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use redis::aio::{ConnectionLike, ConnectionManager, ConnectionManagerConfig};
use redis::{Client, Cmd, RedisFuture, Value};
use tokio::sync::Mutex;

use crate::error::RedisError;

/// A connection of any kind.
pub(crate) trait Connection: Send + Sync {
    fn send<'a>(&self, command: &'a Cmd) -> RedisFuture<'a, Value>;

    /// Connects again in the background, if possible.
    fn replace(&self) {}
}

impl<C: ConnectionLike + Clone + Send + Sync + 'static> Connection for C {
    fn send<'a>(&self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        // The `redis` crate intends that each call clones the connection.
        let mut connection = self.clone();
        Box::pin(async move { connection.req_packed_command(command).await?.extract_error() })
    }
}

pub(crate) struct Reconnecting {
    client: Client,
    current: Arc<ArcSwap<ConnectionManager>>,
    /// Locked while a new connection is made. All calls that fail together ask for one.
    connecting: Arc<Mutex<()>>,
}

impl Reconnecting {
    /// Connects with the first call.
    pub(crate) fn open(url: &str) -> Result<Self, RedisError> {
        let client = Client::open(url).map_err(|error| {
            // Without the address, which may contain a password.
            let expected =
                "redis://host:port, or rediss:// with a TLS feature of the `redis` crate";
            RedisError::Failed(format!("{error}: expected {expected}").into())
        })?;
        let first = ConnectionManager::new_lazy_with_config(client.clone(), config())
            .map_err(|error| RedisError::Failed(error.into()))?;
        let current = Arc::new(ArcSwap::from_pointee(first));
        Ok(Self { client, current, connecting: Arc::default() })
    }
}

impl Connection for Reconnecting {
    fn send<'a>(&self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        ConnectionManager::send(&self.current.load(), command)
    }

    fn replace(&self) {
        let Ok(connecting) = Arc::clone(&self.connecting).try_lock_owned() else { return };
        let (client, current) = (self.client.clone(), Arc::clone(&self.current));
        // In the background, because it can take longer than a call may.
        tokio::spawn(async move {
            if let Ok(connection) = ConnectionManager::new_with_config(client, config()).await {
                current.store(Arc::new(connection));
            }
            drop(connecting);
        });
    }
}

/// Gives up soon: the next call can try again, and its caller has other things to do.
fn config() -> ConnectionManagerConfig {
    ConnectionManagerConfig::new()
        .set_connection_timeout(Some(Duration::from_secs(1)))
        .set_response_timeout(None)
        .set_min_delay(Duration::from_millis(20))
        .set_max_delay(Duration::from_millis(200))
        .set_number_of_retries(1)
}
