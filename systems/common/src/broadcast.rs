//! Pub/sub hints that wake readers on all nodes, so that they need not poll the database.
//!
//! The database holds the data, and a hint only tells a reader where to look. A write therefore
//! never has to wait for Redis, equal hints can be coalesced, and a node that may have missed hints
//! simply wakes all its readers. Without Redis, hints stay on this node.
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
//! If a node crashes after its commit but before it sends the hint, the hint is lost without anyone
//! noticing. A reader should therefore also poll the database after a long timeout, such as its
//! keepalive interval.
//!
//! The `broadcast_up` gauge is 0 while a node cannot receive messages from the other nodes. If
//! Redis has ACLs, the user needs the permissions `&broadcast:* +publish +subscribe`.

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
        /// The sender's random id, which stays the same until that node restarts.
        node: u64,
    },
    /// Hints may have been lost, so anything may have changed. This event is also sent after the
    /// first connection to Redis.
    Lost,
}

impl<T: Hint> Broadcast<T> {
    /// Creates a broadcast that reaches all nodes with the same `name`, or only this node if
    /// `redis` is `None`. Use a name such as `inboxes:EPOCH`, so that installations can share a
    /// Redis server. Metrics show the part before the colon.
    ///
    /// Accepts every URL that `voussoir::redis` does, and connects in the background.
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
    /// The hints from one node arrive in the order in which they were sent. If several equal hints
    /// are waiting to be published to Redis, only the last one is kept.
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

/// A watch for one particular hint. Dropping it frees its memory.
#[derive(Debug)]
pub struct Watch<T: Hint> {
    changes: watch::Receiver<()>,
    hint: T,
    readers: Arc<Readers<T>>,
}

impl<T: Hint> Watch<T> {
    /// Waits until the hint has been sent, or may have been lost, since the last call. While Redis
    /// is down, this returns every two seconds, so that the reader polls the database. It is cancel
    /// safe: dropping the future loses no hint.
    pub async fn changed(&mut self) {
        // This cannot fail, because the sender is only dropped together with its last `Watch`.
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
    /// Keeps the channel open, so that an error from `events` can only mean that the subscriber
    /// fell behind and missed events.
    _readers: Arc<Readers<T>>,
}

impl<T: Hint> Subscription<T> {
    /// Waits for the next event. If you drop the future, no event is lost.
    pub async fn next(&mut self) -> Event<T> {
        self.events.recv().await.unwrap_or(Event::Lost)
    }
}

/// The `Watch`es and `Subscription`s on this node.
#[derive(Debug)]
struct Readers<T> {
    /// For each watched hint, the channel that wakes the hint's `Watch`es, and how many of them
    /// exist.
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

        // Sending only fails if there is no subscription, which is fine.
        let _ = self.events.send(event);
    }

    fn wake_all(&self) {
        for (changes, _) in self.watches.lock().values() {
            changes.send_replace(());
        }
    }
}
