//! The users who are connected to this node and to the others.
//!
//! Apps ask for presence when they want to show it, because pushing each change to all contacts
//! would cost more than the messages themselves.
//!
//! Each node keeps a copy of the other nodes' lists of users (soft state). Nodes send each change
//! as it happens. To repair lost changes, they also send their complete list every 20 seconds, and
//! whenever a node may have missed a change.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use common::metrics;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::hint::{Hint, Hints, PresenceChange};
use crate::ids::UserName;

const MAX_SOCKETS_PER_USER: usize = 32;

/// How often this node announces its complete list of users if nobody asks for it. `ANNOUNCE_PAUSE`
/// is the minimum time between two announcements.
const ANNOUNCE_EVERY: Duration = Duration::from_secs(20);
const ANNOUNCE_PAUSE: Duration = Duration::from_millis(200);

/// How long another node can stay silent before its users count as offline.
const TTL: Duration = Duration::from_mins(1);

pub(crate) struct Presence {
    hints: Hints,
    /// For each connected user, the signals that wake their sockets. Presence hints are sent while
    /// holding this lock, so that they go out in the order of the changes.
    local: Mutex<HashMap<UserName, Vec<Arc<Notify>>>>,
    remote: Mutex<HashMap<u64, RemoteNode>>,
    requested: Notify,
    sockets: Gauge,
}

struct RemoteNode {
    users: HashSet<UserName>,
    heard_at: Instant,
}

/// A guard for one connected socket. A user goes offline when their last guard is dropped.
pub(crate) struct Online<'a> {
    presence: &'a Presence,
    user: &'a UserName,
    pub(crate) wake: Arc<Notify>,
}

impl Presence {
    pub(crate) fn new(hints: Hints, registry: &mut Registry) -> Self {
        Self {
            hints,
            local: Mutex::default(),
            remote: Mutex::default(),
            requested: Notify::new(),
            sockets: metrics::register(registry, "sockets", "Connected WebSockets"),
        }
    }

    /// Registers a socket, and marks its user as online. Returns `None` if the user already has too
    /// many sockets.
    pub(crate) fn connect<'a>(&'a self, user: &'a UserName) -> Option<Online<'a>> {
        let mut local = self.local.lock();
        let sockets = local.entry(user.clone()).or_default();
        match sockets.len() {
            0 => self.send(PresenceChange::Online(user.clone())),
            MAX_SOCKETS_PER_USER.. => return None,
            _ => {}
        }

        let wake = Arc::default();
        sockets.push(Arc::clone(&wake));
        self.sockets.inc();
        Some(Online { presence: self, user, wake })
    }

    /// Wakes the sockets of these users, so that they check their subscribed conversations for
    /// changes.
    pub(crate) fn wake<'a>(&self, users: impl Iterator<Item = &'a UserName>) {
        let local = self.local.lock();
        for socket in users.filter_map(|user| local.get(user)).flatten() {
            socket.notify_one();
        }
    }

    pub(crate) fn is_online(&self, user: &UserName) -> bool {
        let has_user = |node: &RemoteNode| node.is_alive() && node.users.contains(user);
        let is_local = self.local.lock().contains_key(user);
        is_local || self.remote.lock().values().any(has_user)
    }

    /// Applies a change that another node has sent.
    pub(crate) fn apply(&self, node: u64, change: PresenceChange) {
        let mut remote = self.remote.lock();
        // Forget expired nodes first. Otherwise, the first change from a node that comes back would
        // make all users on its outdated list count as online again.
        remote.retain(|_, node| node.is_alive());

        let heard_at = Instant::now();
        let node = remote.entry(node).or_insert(RemoteNode { users: HashSet::new(), heard_at });
        node.heard_at = heard_at;

        match change {
            PresenceChange::Online(user) => _ = node.users.insert(user),
            PresenceChange::Offline(user) => _ = node.users.remove(&user),
            PresenceChange::All(users) => node.users = users.into_iter().collect(),
            PresenceChange::Request => self.requested.notify_one(),
        }
    }

    /// Exchanges complete lists of users with the other nodes, because changes may have been lost
    /// in either direction.
    pub(crate) fn synchronize(&self) {
        self.send(PresenceChange::Request);
        self.requested.notify_one();
    }

    /// Sends this node's complete list of users, periodically and on request. Never returns.
    pub(crate) async fn announce(&self) {
        loop {
            let _ = timeout(ANNOUNCE_EVERY, self.requested.notified()).await;
            self.send_all();
            sleep(ANNOUNCE_PAUSE).await;
        }
    }

    fn send_all(&self) {
        let local = self.local.lock();
        self.send(PresenceChange::All(local.keys().cloned().collect()));
    }

    fn send(&self, change: PresenceChange) {
        self.hints.send(Hint::Presence(change));
    }
}

impl RemoteNode {
    fn is_alive(&self) -> bool {
        self.heard_at.elapsed() < TTL
    }
}

impl Drop for Online<'_> {
    fn drop(&mut self) {
        self.presence.sockets.dec();

        let mut local = self.presence.local.lock();
        let Some(sockets) = local.get_mut(self.user) else { return };
        sockets.retain(|wake| !Arc::ptr_eq(wake, &self.wake));
        if sockets.is_empty() {
            local.remove(self.user);
            self.presence.send(PresenceChange::Offline(self.user.clone()));
        }
    }
}
