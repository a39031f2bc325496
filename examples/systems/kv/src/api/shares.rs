//! The share of each client in the work and the memory of a node. A client is a network, with all its connections.
//!
//! The Redis protocol has no reply for "too many requests". So a client that has used up its share waits
//! (backpressure), while others continue.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use common::ServerOptions;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use voussoir::tower::{ClientSource, Network};

use crate::error::{Outcome, unavailable};

/// The cost of reading a key, in units of writing one. A read may bring a large value from each replica, while the value
/// of a write already counts as input.
pub(super) const READ_COST: u32 = 4;

/// The greatest cost of the commands that one connection runs concurrently. It is half of the default share, so that a
/// connection that does not read its replies stops no other one.
pub(super) const MAX_COST: u32 = 64;

/// The units of cost for each of `--client-requests`.
const UNITS: u32 = 16;

const MAX_WAIT: Duration = Duration::from_secs(10);

/// The shares of the connected clients.
pub(crate) struct Shares {
    options: ServerOptions,
    source: ClientSource,
    clients: Mutex<HashMap<Network, Weak<Share>>>,
}

impl Shares {
    pub(crate) fn new(options: &ServerOptions) -> Self {
        Self { options: options.clone(), source: options.clients(), clients: Mutex::default() }
    }

    /// Returns the share for a new connection. A trusted proxy speaks for many clients, so each of its connections gets
    /// its own.
    pub(crate) fn of(&self, address: IpAddr) -> Arc<Share> {
        let new = || Arc::new(Share::new(self.options.client_requests));
        let address = address.to_canonical();
        if self.options.no_client_limits || self.source.trusts(address) {
            return new();
        }

        let mut clients = self.clients.lock();
        if clients.len() == clients.capacity() {
            clients.retain(|_, share| share.strong_count() > 0);
        }

        let known = clients.entry(self.source.network(address)).or_default();
        let share = known.upgrade().unwrap_or_else(new);
        *known = Arc::downgrade(&share);
        share
    }
}

/// What one client may use.
pub(crate) struct Share {
    units: u32,
    commands: Arc<Semaphore>,
    large_inputs: Arc<Semaphore>,
    huge_inputs: Arc<Semaphore>,
}

impl Share {
    fn new(requests: u16) -> Self {
        let units = UNITS * u32::from(requests);
        Self {
            units,
            commands: Arc::new(Semaphore::new(units as usize)),
            large_inputs: Arc::new(Semaphore::new(requests.into())),
            huge_inputs: Arc::new(Semaphore::new(1)),
        }
    }

    /// Waits until the client may run commands with this cost, and hold their replies.
    pub(super) async fn commands(&self, cost: u32) -> Outcome<OwnedSemaphorePermit> {
        acquire(&self.commands, cost.min(self.units)).await
    }

    /// Waits until the client may send one more command with a large value.
    pub(super) async fn large_input(&self) -> Outcome<OwnedSemaphorePermit> {
        acquire(&self.large_inputs, 1).await
    }

    /// Waits until the client may send a command with many large values.
    pub(super) async fn huge_input(&self) -> Outcome<OwnedSemaphorePermit> {
        acquire(&self.huge_inputs, 1).await
    }
}

async fn acquire(semaphore: &Arc<Semaphore>, permits: u32) -> Outcome<OwnedSemaphorePermit> {
    let permit = timeout(MAX_WAIT, Arc::clone(semaphore).acquire_many_owned(permits)).await;
    let permit = permit.ok().and_then(Result::ok);
    permit.ok_or_else(|| unavailable("this client runs too many commands: see --client-requests"))
}
