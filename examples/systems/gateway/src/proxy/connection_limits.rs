//! Keeps one client from using all connections. If there are too many, the one that has been idle longest makes
//! room for the new one.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::AbortHandle;
use parking_lot::Mutex;

use crate::config::Bounds;
use crate::protocol::client::ClientKey;
use crate::protocol::problem::Problem;

/// The open connections of all clients.
#[derive(Clone, Debug, Default)]
pub(crate) struct Connections(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    clients: HashMap<ClientKey, Client>,
    open: usize,
    last_id: u64,
}

#[derive(Debug, Default)]
struct Client {
    connections: HashMap<u64, Arc<Activity>>,
    requests: Arc<AtomicUsize>,
}

/// The use of one connection.
#[derive(Debug)]
struct Activity {
    client: ClientKey,
    id: u64,
    requests: AtomicUsize,
    last_use: Mutex<Instant>,
    task: AbortHandle,
}

/// The permit for one connection.
#[derive(Debug)]
pub(crate) struct Slot {
    all: Connections,
    activity: Arc<Activity>,
    requests_of_client: Arc<AtomicUsize>,
    max_requests: usize,
}

/// The permit for one request or WebSocket.
#[derive(Debug)]
pub(crate) struct Running(Arc<Slot>);

impl Connections {
    /// Admits a connection, unless the others leave no room and are all busy. `task` closes it.
    pub(crate) fn admit(
        &self,
        client: ClientKey,
        is_proxy: bool,
        bounds: &Bounds,
        task: AbortHandle,
    ) -> Option<Arc<Slot>> {
        let max_requests = if is_proxy { usize::MAX } else { bounds.per_client.get() };
        let share = max_requests.min(bounds.connections.div_ceil(if is_proxy { 1 } else { 2 }));
        let mut table = self.0.lock();
        let victim = match table.clients.get(&client) {
            Some(own) if own.connections.len() >= share => Some(longest_idle([own])?),
            _ if table.open >= bounds.connections => Some(longest_idle(table.clients.values())?),
            _ => None,
        };
        if let Some(victim) = victim {
            victim.task.abort();
            table.remove(&victim);
        }
        table.open += 1;
        table.last_id += 1;
        let (id, last_use) = (table.last_id, Mutex::new(Instant::now()));
        let own = table.clients.entry(client.clone()).or_default();
        let activity = Arc::new(Activity { client, id, requests: 0.into(), last_use, task });
        own.connections.insert(id, Arc::clone(&activity));
        let requests_of_client = Arc::clone(&own.requests);
        Some(Arc::new(Slot { all: self.clone(), activity, requests_of_client, max_requests }))
    }
}

fn longest_idle<'a>(clients: impl IntoIterator<Item = &'a Client>) -> Option<Arc<Activity>> {
    let all = clients.into_iter().flat_map(|client| client.connections.values());
    all.filter(|it| it.requests.load(Relaxed) == 0).min_by_key(|it| *it.last_use.lock()).cloned()
}

impl Table {
    fn remove(&mut self, Activity { client, id, .. }: &Activity) {
        let Some(Client { connections, .. }) = self.clients.get_mut(client) else { return };
        self.open -= usize::from(connections.remove(id).is_some());
        if connections.is_empty() {
            self.clients.remove(client);
        }
    }
}

impl Slot {
    /// Admits a request. With HTTP/2, a limit of connections alone would not limit the memory of a client.
    pub(crate) fn begin_request(self: &Arc<Self>) -> Result<Running, Problem> {
        self.activity.requests.fetch_add(1, Relaxed);
        let others = self.requests_of_client.fetch_add(1, Relaxed);
        let running = Running(Arc::clone(self));
        if others < self.max_requests { Ok(running) } else { Err(Problem::TooManyAtOnce) }
    }

    /// Waits until the connection has had no request for this time.
    pub(crate) async fn idle_for(&self, time: Duration) {
        let Activity { requests, last_use, .. } = &*self.activity;
        let left = || match requests.load(Relaxed) {
            0 => time.checked_sub(last_use.lock().elapsed()),
            _ => Some(time),
        };
        while let Some(left) = left() {
            tokio::time::sleep(left).await;
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.activity);
    }
}

impl Running {
    /// Keeps the permit until this data is dropped. With HTTP/2, the end of a response waits in the memory of the
    /// connection for as long as the client likes.
    pub(crate) fn until_sent(self: &Arc<Self>, data: Bytes) -> Bytes {
        Bytes::from_owner(Unsent { data, _permit: Arc::clone(self) })
    }

    pub(crate) fn note_end(&self, now: Instant) {
        *self.0.activity.last_use.lock() = now;
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.activity.requests.fetch_sub(1, Relaxed);
        self.0.requests_of_client.fetch_sub(1, Relaxed);
    }
}

struct Unsent {
    data: Bytes,
    _permit: Arc<Running>,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}
