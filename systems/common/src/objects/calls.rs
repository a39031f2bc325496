//! The bulkhead, the timeout, and the circuit breaker that protect calls to the storage, and the
//! metrics for these calls.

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

/// The number of calls that one client can run concurrently. The storage does not share its
/// capacity fairly between our clients, so without this limit, one client's backlog would queue up
/// in the storage and delay everyone else.
pub(super) const CALLS_PER_CLIENT: u32 = 8;

/// The number of clients that can each run `CALLS_PER_CLIENT` calls at the same time.
const CLIENTS: u32 = 128;

/// The number of calls that can wait for a bulkhead permit.
const QUEUE: u32 = 4096;

/// The minimum time for which the storage is reported as down after a failure. If only some
/// connections are dead, the next probe could succeed within a millisecond, and hide the fault from
/// Prometheus. Infrequent scrapes can still miss the fault in `objects_up`, but
/// `objects_calls_total` also records it.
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
        // Count consecutive failures, because a quiet node makes too few calls for the breaker's
        // default rule. Keep the breaker open for only a second, because probing the storage is
        // cheap.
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

    /// Runs a call to the storage. Only timeouts and failed connections count as failures for the
    /// breaker. Error responses do not, because otherwise a full disk or one client's invalid
    /// ranges would stop all reads.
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

    /// Waits for a bulkhead permit for the current client. This wait happens outside the policy, so
    /// that one client's backlog cannot cause timeouts that open the breaker. Work that has no
    /// client, such as the health check, never waits.
    async fn take_turn(&self) -> Result<Option<BulkheadPermit>> {
        let Some(client) = Client::current() else { return Ok(None) };

        let turn = self.turns.for_key(&client).acquire_async().await;
        turn.map(Some).map_err(|error| ObjectError::Unavailable(Arc::new(error)))
    }

    /// Waits for the next chunk of a stream. An open breaker does not reject this call, so a
    /// download that still works can continue.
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
    async fn storage_is_reported_down_for_a_minimum_time_after_a_failure() {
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
