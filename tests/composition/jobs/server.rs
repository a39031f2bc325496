//! The simulated server behind each part, which suffers the scene's fault.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use voussoir::cache::write_behind::{BatchError, Store, Write};

use super::scene::{Fault, Scene};
use super::{MS, SECOND};

pub(super) const FAULT_LENGTH: Duration = Duration::from_secs(10);

/// One call of a job, or of the neighbor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Request {
    pub(super) job: u32,
    /// The position of the call in its job.
    pub(super) index: u32,
    pub(super) is_from_neighbor: bool,
    pub(super) is_oversized: bool,
    pub(super) always_fails: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("the server has failed")]
pub(super) struct ServerError {
    pub(super) retry_after: Option<Duration>,
}

/// A server that fails faster than it succeeds, as most do.
#[derive(Clone, Copy)]
pub(super) struct Server {
    pub(super) scene: Scene,
    pub(super) fault_start: Instant,
}

impl Server {
    pub(super) fn current_fault(self) -> Option<Fault> {
        let period = self.fault_start..self.fault_start + FAULT_LENGTH;
        self.scene.fault.filter(|_| period.contains(&Instant::now()))
    }

    pub(super) async fn call(self, request: Request) -> Result<(), ServerError> {
        self.call_backend(0, request).await
    }

    pub(super) async fn call_backend(
        self,
        backend: u32,
        request: Request,
    ) -> Result<(), ServerError> {
        let latency = self.scene.latency * fastrand::u32(75..125) / 100;
        let instantly = fastrand::u32(1..4) * MS;
        let never_returns = self.scene.dead_backends().contains(&backend);
        let is_dead = never_returns && Instant::now() >= self.fault_start;
        let is_hung = never_returns && self.scene.fault == Some(Fault::OneStaysHung);
        let is_stray_error = self.scene.has_stray_errors && fastrand::u8(..100) == 0;
        let error = |retry_after| Err(ServerError { retry_after });

        let (time, result) = match self.current_fault() {
            _ if is_hung => (FAULT_LENGTH, error(None)),
            _ if is_dead || is_stray_error || request.always_fails => (instantly, error(None)),
            Some(Fault::Errors | Fault::OneNeverReturns | Fault::OneStaysHung) => {
                (instantly, error(None))
            }
            Some(Fault::Refusals) => (instantly, error(Some(SECOND))),
            Some(Fault::Hang) => (FAULT_LENGTH, error(None)),
            Some(Fault::Slow) => (30 * latency, Ok(())),
            _ => (latency, Ok(())),
        };
        sleep(time).await;
        result
    }
}

impl Store<Request, ()> for Server {
    type Error = ServerError;

    async fn write_batch(&self, _: &[Write<Request, ()>]) -> Result<(), BatchError<ServerError>> {
        self.call(Request::default()).await.map_err(BatchError::All)
    }

    fn is_permanent(_: &ServerError) -> bool {
        false
    }
}
