//! Wakes the devices of a person after a change. News only makes them faster: a device that misses it finds the
//! change when its wait ends.

use std::collections::HashSet;
use std::sync::Arc;

use common::channel::{Channel, Message};
use parking_lot::Mutex;
use tokio::sync::Notify;
use voussoir::cache::Cache;

pub(crate) struct News {
    signals: Cache<String, Arc<Notify>>,
    channel: Option<Channel>,
    /// The people whose changes the other nodes have not heard of. No write waits for Redis.
    unsent: Mutex<HashSet<String>>,
    added: Notify,
}

impl News {
    pub(crate) fn new(redis: Option<&str>) -> Result<Self, common::Error> {
        Ok(Self {
            signals: Cache::new(100_000),
            channel: redis.map(|url| Channel::open(Some(url), "files")).transpose()?,
            unsent: Mutex::default(),
            added: Notify::new(),
        })
    }

    /// Returns the signal for the changes of a person.
    pub(crate) fn of(&self, owner: &str) -> Arc<Notify> {
        self.signals.get_or_insert_with(owner, |_| Arc::default())
    }

    pub(crate) fn tell(&self, owner: &str) {
        self.wake(owner);
        if self.channel.is_some() {
            self.unsent.lock().insert(owner.to_owned());
            self.added.notify_one();
        }
    }

    /// Exchanges news with the other nodes.
    pub(crate) async fn run(&self) {
        let Some(channel) = &self.channel else { return };
        let listen = channel.listen(|message| {
            if let Message::Text(owners) = message {
                owners.split(' ').for_each(|owner| self.wake(owner));
            }
        });
        let send = async {
            loop {
                self.added.notified().await;
                let owners: Vec<_> = self.unsent.lock().drain().collect();
                // The channel logs an outage.
                let _ = channel.send(&owners.join(" ")).await;
            }
        };
        tokio::join!(listen, send);
    }

    fn wake(&self, owner: &str) {
        if let Some(signal) = self.signals.get(owner) {
            signal.notify_waiters();
        }
    }
}
