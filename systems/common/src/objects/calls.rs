//! The bulkhead, the timeout, and the circuit breaker around each call to the storage, and their metrics.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::time::Instant;
use voussoir::breaker::{
    AttemptError, Bulkhead, BulkheadPermit, CircuitBreaker, ConfigError, Policy,
};

use super::{ObjectError, Result};
use crate::client::Client;

/// The calls of one client that run concurrently. The storage knows no clients, so further ones would wait there, ahead of
/// those of others.
pub(super) const CALLS_PER_CLIENT: u32 = 8;

/// The clients that can use their whole share at the same time.
const CLIENTS: u32 = 128;

/// The calls that may wait for their turn.
const QUEUE: u32 = 4096;

/// How long the storage counts as down after a failure. If only some connections are dead, the next probe can succeed
/// within a millisecond, and hide the fault.
/// Infrequent scrapes can still miss it, but `objects_calls_total` counts it.
const MIN_DOWN: Duration = Duration::from_secs(2);

type Labels<const N: usize> = [(&'static str, &'static str); N];

static CALLS: LazyLock<Family<Labels<2>, Counter>> = LazyLock::new(Family::default);
static UP: LazyLock<Family<Labels<1>, Gauge>> = LazyLock::new(Family::default);
pub(super) static OWNED: LazyLock<Family<Labels<1>, Gauge>> = LazyLock::new(Family::default);

pub(crate) fn register_metrics(all: &mut Registry) {
    let all = all.sub_registry_with_prefix("objects");
    all.register("up", "0 while the storage does not respond", UP.clone());
    all.register("owned", "0 if this database may not delete objects", OWNED.clone());
    all.register("calls", "Calls to the storage by operation and outcome", CALLS.clone());
}

#[derive(Debug)]
pub(super) struct Calls {
    system: &'static str,
    turns: Bulkhead,
    policy: Policy,
    timeout: Duration,
    is_up: AtomicBool,
    failed_at: Mutex<Option<Instant>>,
}

impl Calls {
    pub(super) fn new(system: &'static str, timeout: Duration) -> Result<Self, ConfigError> {
        // A quiet node has too few calls for the default rule. Probes are cheap, so the breaker opens only briefly.
        let breaker =
            CircuitBreaker::builder().consecutive_failures(5).open_for(Duration::from_secs(1));
        let policy = Policy::builder().timeout(timeout).breaker(breaker).build()?;
        let turns = Bulkhead::builder(CLIENTS * CALLS_PER_CLIENT).max_per_key(CALLS_PER_CLIENT);

        Ok(Self {
            system,
            turns: turns.queue(QUEUE, timeout).build(),
            policy,
            timeout,
            is_up: AtomicBool::new(true),
            failed_at: Mutex::new(None),
        })
    }

    /// Makes a call. Only an outage counts as a failure for the breaker. An error response of the storage does not,
    /// because otherwise a full disk or one client's invalid ranges would stop all reads.
    pub(super) async fn run<T, E: Into<ObjectError>>(
        &self,
        operation: &'static str,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T> {
        let _turn = self.take_turn().await.inspect_err(|_| count(operation, "throttled"))?;

        let answer = Box::pin(async {
            match call.await.map_err(Into::into) {
                Err(error) if error.is_outage() => Err(error),
                answer => Ok(answer),
            }
        });

        let (outcome, result) = match self.policy.call_once_async(answer).await {
            Ok(answer @ (Ok(_) | Err(ObjectError::NotFound(_)))) => ("ok", answer),
            Ok(answer @ Err(ObjectError::DiskFull { .. })) => ("disk_full", answer),
            Ok(answer) => ("error", answer),
            Err(error) => {
                self.set_is_up(false);
                match error.cause {
                    AttemptError::Inner(error) => ("error", Err(error)),
                    AttemptError::Open(open) => {
                        ("breaker_open", Err(ObjectError::Unavailable(Arc::new(open))))
                    }
                    _ => ("timeout", Err(ObjectError::Timeout(self.timeout))),
                }
            }
        };

        count(operation, outcome);
        result
    }

    /// Waits for the turn of the current client. The wait is outside the policy, so that one client's backlog cannot open
    /// the breaker. The node's own work, such as the health check, never waits.
    async fn take_turn(&self) -> Result<Option<BulkheadPermit>> {
        let Some(client) = Client::current() else { return Ok(None) };

        let turn = self.turns.for_key(&client).acquire_async().await;
        turn.map(Some).map_err(|error| ObjectError::Unavailable(Arc::new(error)))
    }

    /// Waits for the next chunk of a stream. It bypasses the breaker, so a download that still works continues.
    pub(super) async fn next_piece<T>(
        &self,
        operation: &'static str,
        piece: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T> {
        if let Ok(piece) = tokio::time::timeout(self.timeout, piece).await {
            return Ok(piece.inspect_err(|_| count(operation, "error"))?);
        }

        count(operation, "timeout");
        if let Some(Ok(permit)) = self.policy.breaker().map(CircuitBreaker::try_acquire) {
            permit.failure();
        }
        Err(ObjectError::Timeout(self.timeout))
    }

    pub(super) fn is_up(&self) -> bool {
        self.is_up.load(Ordering::Relaxed)
    }

    pub(super) fn set_is_up(&self, is_up: bool) {
        let mut failed_at = self.failed_at.lock();
        if !is_up {
            *failed_at = Some(Instant::now());
        } else if failed_at.is_some_and(|time| time.elapsed() < MIN_DOWN) {
            return;
        }

        UP.get_or_create(&[("system", self.system)]).set(is_up.into());
        let was_up = self.is_up.swap(is_up, Ordering::Relaxed);
        drop(failed_at);

        match (was_up, is_up) {
            (true, false) => tracing::warn!("the object storage is not available"),
            (false, true) => tracing::info!("the object storage is available again"),
            _ => {}
        }
    }
}

fn count(operation: &'static str, outcome: &'static str) {
    CALLS.get_or_create(&[("operation", operation), ("outcome", outcome)]).inc();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_success_does_not_hide_a_failure_from_the_next_scrape() {
        let calls = Calls::new("flapping", Duration::from_secs(1)).unwrap();
        let start = Instant::now();
        calls.set_is_up(false);
        calls.set_is_up(true);
        assert!(!calls.is_up() || start.elapsed() >= MIN_DOWN);

        tokio::time::sleep(MIN_DOWN).await;
        calls.set_is_up(true);
        assert!(calls.is_up());
    }
}
