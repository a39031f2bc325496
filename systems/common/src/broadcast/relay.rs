//! Relays hints between the nodes, through Redis pub/sub. A hint tells readers what has changed in
//! the database, so that they need not poll.
//!
//! Each node publishes a heartbeat at least once per second, and expects to receive its own
//! heartbeat back. This single check detects a frozen server, a connection that has gone silent,
//! and a subscription that a failover has left on the old primary.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures_util::StreamExt;
use parking_lot::Mutex;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use voussoir::redis::Redis;

use super::{Event, Hint, Readers};
use crate::{Error, Shutdown};

const HEARTBEAT: Duration = Duration::from_secs(1);

/// The timeout for calls to Redis. It is generous, because no request waits for these calls, and a
/// spurious timeout would make all readers fall back to polling the database.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The backoff after a failure.
const PAUSE: Duration = Duration::from_millis(200);

/// How often all readers are woken to poll the database while the Redis subscription is down.
const POLL: Duration = Duration::from_secs(2);

/// The maximum number of distinct hints that can wait to be published, and thus the most hints in
/// one message.
const MAX_WAITING: usize = 2048;

static UP: LazyLock<Family<[(&str, String); 1], Gauge>> = LazyLock::new(Family::default);

pub(crate) fn register_metrics(all: &mut Registry) {
    all.register(
        "broadcast_up",
        "0 while the node receives no messages from the others",
        UP.clone(),
    );
}

#[derive(Serialize, Deserialize)]
struct Message<T> {
    node: u64,
    /// Whether the sender has dropped hints since its last message.
    lost: bool,
    hints: Vec<T>,
}

/// The hints that are waiting to be published to the other nodes.
#[derive(Debug)]
pub(super) struct Outbox<T> {
    waiting: Mutex<Waiting<T>>,
    added: Notify,
}

#[derive(Debug)]
struct Waiting<T> {
    /// The waiting hints, each with a sequence number that preserves the order in which they were
    /// sent.
    positions: HashMap<T, u64>,
    next_position: u64,
    lost: bool,
}

impl<T: Hint> Outbox<T> {
    pub(super) fn add(&self, hint: T) {
        let mut waiting = self.waiting.lock();
        if waiting.positions.len() < MAX_WAITING || waiting.positions.contains_key(&hint) {
            let position = waiting.next_position;
            waiting.next_position += 1;
            waiting.positions.insert(hint, position);
        } else {
            waiting.lost = true;
        }

        self.added.notify_one();
    }

    fn take(&self, node: u64) -> Message<T> {
        let mut waiting = self.waiting.lock();
        let lost = mem::take(&mut waiting.lost);
        let positions = mem::take(&mut waiting.positions);
        drop(waiting);

        let mut hints: Vec<_> = positions.into_iter().collect();
        hints.sort_unstable_by_key(|(_, position)| *position);
        Message { node, lost, hints: hints.into_iter().map(|(hint, _)| hint).collect() }
    }
}

/// Starts the relay in the background, and returns the queue for the hints that it is to publish.
pub(super) fn start<T: Hint>(
    url: &str,
    name: &str,
    readers: &Arc<Readers<T>>,
    shutdown: &Shutdown,
) -> Result<Arc<Outbox<T>>, Error> {
    let redis = Redis::connect_lazy(url).map_err(|error| format!("invalid --redis: {error}"))?;
    let waiting = Waiting { positions: HashMap::new(), next_position: 0, lost: false };
    let outbox = Arc::new(Outbox { waiting: Mutex::new(waiting), added: Notify::new() });

    let label = name.split(':').next().unwrap_or_default();
    let relay = Relay {
        redis: redis.with_timeout(TIMEOUT),
        channel: format!("broadcast:{name}"),
        node: RandomState::new().hash_one(()),
        outbox: Arc::clone(&outbox),
        readers: Arc::clone(readers),
        is_up: AtomicBool::new(false),
        gauge: UP.get_or_create(&[("name", label.to_owned())]).clone(),
    };

    // Requests and jobs still send hints while the node drains, so keep the relay running until the
    // grace period is over. Then wait for the connections to close, and publish one last time.
    let Shutdown { canceled, connections, .. } = shutdown.clone();
    shutdown.cleanup.spawn(async move {
        let run = async { tokio::join!(relay.publish(), relay.listen(), relay.poll()) };
        canceled.run_until_cancelled(run).await;

        connections.wait().await;
        relay.publish_once().await;
    });
    Ok(outbox)
}

struct Relay<T> {
    redis: Redis,
    channel: String,
    node: u64,
    outbox: Arc<Outbox<T>>,
    readers: Arc<Readers<T>>,
    is_up: AtomicBool,
    gauge: Gauge,
}

impl<T: Hint> Relay<T> {
    /// Publishes one message at a time. Hints that are sent in the meantime are batched into the
    /// next message.
    async fn publish(&self) {
        loop {
            if self.publish_once().await {
                let _ = timeout(HEARTBEAT, self.outbox.added.notified()).await;
            } else {
                sleep(PAUSE).await;
            }
        }
    }

    async fn publish_once(&self) -> bool {
        let is_published = match serde_json::to_vec(&self.outbox.take(self.node)) {
            Ok(message) => self.redis.publish(&self.channel, &message).await.is_ok(),
            Err(_) => false,
        };

        self.outbox.waiting.lock().lost |= !is_published;
        is_published
    }

    async fn listen(&self) {
        let mut has_warned = false;
        loop {
            let Err(error) = self.receive().await;

            if self.set_is_up(false) || !has_warned {
                tracing::warn!(
                    %error,
                    "cannot receive messages from the other nodes through Redis, so readers poll"
                );
                has_warned = true;
            }
            sleep(PAUSE).await;
        }
    }

    /// Subscribes, and delivers hints until the subscription fails.
    async fn receive(&self) -> Result<!, Error> {
        let mut messages = self.redis.subscribe(&self.channel).await?;
        let mut deadline = Instant::now() + HEARTBEAT + TIMEOUT;

        // Wake the publisher, so that a heartbeat confirms the new subscription right away.
        self.outbox.added.notify_one();

        loop {
            let message = timeout_at(deadline, messages.next()).await;
            let message = message.map_err(|_| "the node does not hear its own messages")?;
            let message = message.ok_or("Redis has closed the connection")?;

            match serde_json::from_slice::<Message<T>>(&message) {
                Ok(message) if message.node == self.node => {
                    deadline = Instant::now() + HEARTBEAT + TIMEOUT;
                    if !self.set_is_up(true) {
                        self.readers.deliver(Event::Lost);
                    }
                }
                Ok(message) => self.deliver(message),
                // The message cannot be parsed, probably because it comes from a node with another
                // version of the program. Treat its hints as lost.
                Err(_) => self.readers.deliver(Event::Lost),
            }

            // Yield after each message, so that subscribers can keep up with a burst of messages.
            tokio::task::yield_now().await;
        }
    }

    fn deliver(&self, message: Message<T>) {
        for hint in message.hints {
            self.readers.deliver(Event::Remote { hint, node: message.node });
        }
        if message.lost {
            self.readers.deliver(Event::Lost);
        }
    }

    /// Records whether the subscription works, and returns the previous state.
    fn set_is_up(&self, is_up: bool) -> bool {
        self.gauge.set(is_up.into());
        self.is_up.swap(is_up, Ordering::Relaxed)
    }

    async fn poll(&self) {
        loop {
            sleep(POLL).await;
            if !self.is_up.load(Ordering::Relaxed) {
                self.readers.wake_all();
            }
        }
    }
}
