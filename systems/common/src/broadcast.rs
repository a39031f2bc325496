//! Pub/sub hints that wake readers on all nodes, so that they need not poll the database.
//!
//! The database holds the data, and a hint only says where to look. So a write never waits for Redis, equal hints are
//! coalesced, and a node that may have missed some wakes all its readers. Without Redis, hints stay on this node.
//!
//! ```
//! use common::Shutdown;
//! use common::broadcast::Broadcast;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), common::Error> {
//! let inboxes: Broadcast<String> = Broadcast::open(None, "inboxes", &Shutdown::default())?;
//!
//! // A reader starts to watch before it reads, so that it misses no change between the two.
//! let mut watch = inboxes.watch("ada".to_owned());
//!
//! // A writer sends the hint after its commit.
//! inboxes.send("ada".to_owned());
//!
//! watch.changed().await;
//! # Ok(()) }
//! ```
//!
//! Nobody notices the loss if a node crashes between its commit and its hint. So a reader should also poll after a long
//! timeout, such as that of its keepalive.
//!
//! The gauge `broadcast_up` is 0 while a node receives no messages from the others. A Redis user with an ACL needs
//! `&broadcast:* +publish +subscribe`.

#[cfg(feature = "redis")]
mod relay;

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{broadcast, watch};

#[cfg(feature = "redis")]
pub(crate) use self::relay::register_metrics;
use crate::{Error, Shutdown};

/// The number of events that a [`Subscription`] may lag behind before it loses some.
const BACKLOG: usize = 4096;

/// A value that a [`Broadcast`] can carry, such as an id. It travels as JSON.
pub trait Hint: Clone + Eq + Hash + Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<T: Clone + Eq + Hash + Serialize + DeserializeOwned + Send + Sync + 'static> Hint for T {}

/// A channel for hints between the nodes of a system. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Broadcast<T> {
    readers: Arc<Readers<T>>,
    #[cfg(feature = "redis")]
    outbox: Option<Arc<relay::Outbox<T>>>,
}

/// What a [`Subscription`] receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event<T> {
    /// This node has sent a hint.
    Local(T),
    /// Another node has sent a hint.
    Remote {
        /// The hint.
        hint: T,
        /// A random number that the sender keeps until it restarts.
        node: u64,
    },
    /// Hints may have been lost, so anything may have changed. It also follows the first connection to Redis.
    Lost,
}

impl<T: Hint> Broadcast<T> {
    /// Creates a broadcast that reaches all nodes with the same `name`, or only this node if `redis` is `None`. Use a
    /// name such as `inboxes:EPOCH`, so that installations can share a Redis server. Metrics show the part before the colon.
    ///
    /// Accepts each URL of `voussoir::redis`, and connects in the background.
    ///
    /// # Errors
    ///
    /// Returns an error if the URL is invalid, or if this program was built without the `redis`
    /// feature.
    #[cfg_attr(not(feature = "redis"), allow(unused_variables))]
    pub fn open(redis: Option<&str>, name: &str, shutdown: &Shutdown) -> Result<Self, Error> {
        if redis.is_some() && cfg!(not(feature = "redis")) {
            return Err("cannot use --redis: build with `--features redis`".into());
        }

        let readers = Arc::new(Readers {
            watches: Mutex::default(),
            events: broadcast::Sender::new(BACKLOG),
        });
        Ok(Self {
            #[cfg(feature = "redis")]
            outbox: redis.map(|url| relay::start(url, name, &readers, shutdown)).transpose()?,
            readers,
        })
    }

    /// Wakes the readers of this node immediately, and those of the other nodes soon.
    ///
    /// Hints arrive in the order in which they were sent. Of equal hints that wait for Redis, only the last one is kept.
    pub fn send(&self, hint: T) {
        #[cfg(feature = "redis")]
        if let Some(outbox) = &self.outbox {
            outbox.add(hint.clone());
        }
        self.readers.deliver(Event::Local(hint));
    }

    /// Starts to watch for one hint.
    pub fn watch(&self, hint: T) -> Watch<T> {
        let mut watches = self.readers.watches.lock();
        let (changes, count) = watches.entry(hint.clone()).or_default();
        *count += 1;

        Watch { changes: changes.subscribe(), hint, readers: Arc::clone(&self.readers) }
    }

    /// Starts to receive all hints.
    pub fn subscribe(&self) -> Subscription<T> {
        Subscription {
            events: self.readers.events.subscribe(),
            _readers: Arc::clone(&self.readers),
        }
    }
}

/// A reader's interest in one hint. Dropping it frees its memory.
#[derive(Debug)]
pub struct Watch<T: Hint> {
    changes: watch::Receiver<()>,
    hint: T,
    readers: Arc<Readers<T>>,
}

impl<T: Hint> Watch<T> {
    /// Waits until the hint has been sent or may have been lost since the last call. While Redis is down, it returns
    /// every two seconds, so that the reader polls. If you drop the future, no hint is lost.
    pub async fn changed(&mut self) {
        // The sender lives as long as it has watches.
        let _ = self.changes.changed().await;
    }
}

impl<T: Hint> Drop for Watch<T> {
    fn drop(&mut self) {
        let mut watches = self.readers.watches.lock();
        match watches.get_mut(&self.hint) {
            Some((_, count)) if *count > 1 => *count -= 1,
            _ => drop(watches.remove(&self.hint)),
        }
    }
}

/// A receiver of all hints.
#[derive(Debug)]
pub struct Subscription<T> {
    events: broadcast::Receiver<Event<T>>,
    /// Keeps the channel open, so that an error can only mean that events were skipped.
    _readers: Arc<Readers<T>>,
}

impl<T: Hint> Subscription<T> {
    /// Waits for the next event. If you drop the future, no event is lost.
    pub async fn next(&mut self) -> Event<T> {
        self.events.recv().await.unwrap_or(Event::Lost)
    }
}

/// The readers of this node.
#[derive(Debug)]
struct Readers<T> {
    /// The signal for each watched hint, and the number of its watches.
    watches: Mutex<HashMap<T, (watch::Sender<()>, usize)>>,
    events: broadcast::Sender<Event<T>>,
}

impl<T: Hint> Readers<T> {
    fn deliver(&self, event: Event<T>) {
        match &event {
            Event::Local(hint) | Event::Remote { hint, .. } => {
                if let Some((changes, _)) = self.watches.lock().get(hint) {
                    changes.send_replace(());
                }
            }
            Event::Lost => self.wake_all(),
        }

        // Fails if there is no subscription.
        let _ = self.events.send(event);
    }

    fn wake_all(&self) {
        for (changes, _) in self.watches.lock().values() {
            changes.send_replace(());
        }
    }
}
