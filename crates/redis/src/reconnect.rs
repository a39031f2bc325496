//! A connection that is replaced if the server does not answer.
//!
//! `ConnectionManager` connects again only after an error. If the machine of the server vanishes, there is no
//! error for up to 15 minutes, although another machine may have taken its address.

use std::pin::Pin;
use std::sync::Arc;

use arc_swap::ArcSwap;
use redis::aio::{ConnectionLike, ConnectionManager, ConnectionManagerConfig};
use redis::{Client, Cmd, Value};
use tokio::sync::Mutex;

pub(crate) type Reply<'a> =
    Pin<Box<dyn Future<Output = Result<Value, redis::RedisError>> + Send + 'a>>;

/// A connection of any kind.
pub(crate) trait Connection: Send + Sync {
    fn send<'a>(&self, command: &'a Cmd) -> Reply<'a>;

    /// Connects again in the background, if possible.
    fn replace(&self) {}
}

impl<C: ConnectionLike + Clone + Send + Sync + 'static> Connection for C {
    fn send<'a>(&self, command: &'a Cmd) -> Reply<'a> {
        // The `redis` crate intends that each call clones the connection.
        let mut connection = self.clone();
        Box::pin(async move { connection.req_packed_command(command).await?.extract_error() })
    }
}

pub(crate) struct Reconnecting {
    client: Client,
    config: ConnectionManagerConfig,
    current: Arc<ArcSwap<ConnectionManager>>,
    /// Locked while a new connection is made. All calls that fail together ask for one.
    connecting: Arc<Mutex<()>>,
}

impl Reconnecting {
    pub(crate) fn new(
        client: Client,
        config: ConnectionManagerConfig,
        first: ConnectionManager,
    ) -> Self {
        let current = Arc::new(ArcSwap::from_pointee(first));
        Self { client, config, current, connecting: Arc::default() }
    }
}

impl Connection for Reconnecting {
    fn send<'a>(&self, command: &'a Cmd) -> Reply<'a> {
        ConnectionManager::send(&self.current.load(), command)
    }

    fn replace(&self) {
        let Ok(connecting) = Arc::clone(&self.connecting).try_lock_owned() else { return };
        let (client, config) = (self.client.clone(), self.config.clone());
        let current = Arc::clone(&self.current);
        // In the background, because it can take longer than a call may.
        tokio::spawn(async move {
            if let Ok(connection) = ConnectionManager::new_with_config(client, config).await {
                current.store(Arc::new(connection));
            }
            drop(connecting);
        });
    }
}
