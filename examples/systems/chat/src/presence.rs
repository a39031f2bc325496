//! The people who are connected to this node and to the others.
//!
//! Apps ask for presence when they show it. Sending each change to all contacts would cost more than the chat.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use common::Error;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use voussoir::cache::Cache;

use crate::peers::{News, Peers};

const MAX_SOCKETS_PER_PERSON: usize = 32;
const ANNOUNCE_EVERY: Duration = Duration::from_secs(20);

/// The time after which the people of a silent node are offline.
const TTL: Duration = Duration::from_secs(60);

pub(crate) struct Presence {
    peers: Peers,
    /// The wake-up of each socket, by person.
    local: Mutex<HashMap<String, Vec<Arc<Notify>>>>,
    /// The nodes of each person, with the time of their last announcement.
    remote: Cache<String, Vec<(String, Instant)>>,
    asked: Notify,
}

/// A connected socket. The person is offline when the last one is dropped.
pub(crate) struct Online<'a> {
    presence: &'a Presence,
    person: &'a str,
    pub(crate) wake: Arc<Notify>,
}

impl Presence {
    pub(crate) fn new(peers: Peers) -> Result<Self, Error> {
        let remote = Cache::builder(1_000_000).ttl(TTL).build()?;
        Ok(Self { peers, local: Mutex::default(), remote, asked: Notify::new() })
    }

    /// Returns `None` if the person has too many sockets.
    pub(crate) fn connect<'a>(&'a self, person: &'a str) -> Option<Online<'a>> {
        let mut local = self.local.lock();
        let sockets = local.entry(person.to_owned()).or_default();
        match sockets.len() {
            0 => self.peers.send(News::Online(vec![person.to_owned()])),
            MAX_SOCKETS_PER_PERSON.. => return None,
            _ => {}
        }
        let wake = Arc::default();
        sockets.push(Arc::clone(&wake));
        Some(Online { presence: self, person, wake })
    }

    /// Makes the sockets of these people look at their subscriptions.
    pub(crate) fn wake<'a>(&self, people: impl Iterator<Item = &'a String>) {
        let local = self.local.lock();
        people.filter_map(|person| local.get(person)).flatten().for_each(|wake| wake.notify_one());
    }

    pub(crate) fn is_online(&self, person: &str) -> bool {
        self.local.lock().contains_key(person)
            || self.remote.get(person).iter().flatten().any(|(_, heard)| heard.elapsed() < TTL)
    }

    pub(crate) fn add_remote(&self, node: &str, people: Vec<String>) {
        for person in people {
            self.set_remote(node, person, Some(Instant::now()));
        }
    }

    pub(crate) fn remove_remote(&self, node: &str, person: String) {
        self.set_remote(node, person, None);
    }

    pub(crate) fn announce_now(&self) {
        self.asked.notify_one();
    }

    /// Tells the other nodes again and again who is connected.
    pub(crate) async fn announce(&self) {
        loop {
            let _ = timeout(ANNOUNCE_EVERY, self.asked.notified()).await;
            // Under the lock, so that the list cannot come after the news that one of its people has left.
            let local = self.local.lock();
            self.peers.send(News::Online(local.keys().cloned().collect()));
        }
    }

    fn set_remote(&self, node: &str, person: String, heard: Option<Instant>) {
        self.remote.update(person, |nodes| {
            let mut nodes = nodes.cloned().unwrap_or_default();
            nodes.retain(|(other, heard)| other != node && heard.elapsed() < TTL);
            nodes.extend(heard.map(|heard| (node.to_owned(), heard)));
            (!nodes.is_empty()).then_some(nodes)
        });
    }
}

impl Drop for Online<'_> {
    fn drop(&mut self) {
        let mut local = self.presence.local.lock();
        let Some(sockets) = local.get_mut(self.person) else { return };
        sockets.retain(|wake| !Arc::ptr_eq(wake, &self.wake));
        if sockets.is_empty() {
            local.remove(self.person);
            self.presence.peers.send(News::Offline(self.person.to_owned()));
        }
    }
}
