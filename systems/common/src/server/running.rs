//! The handle of a running system, with which you can stop it.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::{Server, ServerOptions, Shutdown};
use crate::{Error, Registration, Routes};

/// The grace period for running requests when the system stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// A running system. It runs until you call [`stop`](Self::stop), even if you drop this value.
#[allow(missing_debug_implementations)]
pub struct Running {
    address: SocketAddr,
    shutdown: Shutdown,
    /// The future that deregisters the system from its gateway.
    leave: Option<BoxFuture<'static, ()>>,
    last: Vec<BoxFuture<'static, ()>>,
    pub(crate) reload: Option<Box<dyn Fn() + Send>>,
}

impl Running {
    /// Starts a [`Server`] with the default options.
    ///
    /// # Errors
    ///
    /// Returns an error if the address is not available.
    pub async fn start(
        address: SocketAddr,
        routes: impl Into<Routes>,
        shutdown: Shutdown,
    ) -> Result<Self, Error> {
        Server::new(&ServerOptions::default()).start(address, routes, shutdown).await
    }

    pub(super) fn new(address: SocketAddr, shutdown: Shutdown) -> Self {
        Self { address, shutdown, leave: None, last: Vec::new(), reload: None }
    }

    /// Runs `task` when the system stops, after the last request, for example to write changes that
    /// are still in memory.
    #[must_use]
    pub fn at_stop(mut self, task: impl Future<Output = ()> + Send + 'static) -> Self {
        self.last.push(Box::pin(task));
        self
    }

    /// Registers the system with a gateway, if the options name one. Returns after the first
    /// attempt, and keeps trying in the background if that attempt fails.
    pub async fn register(self, options: Registration) -> Self {
        let leave = options.start(self.address).await.map(FutureExt::boxed);
        Self { leave, ..self }
    }

    /// Lets [`main`](crate::main) call `reload` after SIGHUP, instead of stopping the system.
    #[must_use]
    pub fn at_hangup(self, reload: impl Fn() + Send + 'static) -> Self {
        Self { reload: Some(Box::new(reload)), ..self }
    }

    /// Returns the address for clients.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops the system, and returns whether all running requests ended in time. Requests that
    /// outlast the grace period are canceled.
    pub async fn stop(self) -> bool {
        if let Some(leave) = self.leave {
            leave.await;
        }

        let ended = self.shutdown.run(STOP_TIMEOUT).await;
        for task in self.last {
            task.await;
        }

        ended
    }
}
