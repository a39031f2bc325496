//! Small scenarios, and clients that are simple enough to predict.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use voussoir_sim::{Call, Check, Cluster, Fault, FaultKind, Property, Report, Scenario};

pub(crate) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(crate) const fn millis(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

pub(crate) const SOME_ERRORS: FaultKind =
    FaultKind::Status { code: 500, retry_after: false, share: 0.1 };

pub(crate) const TROUBLE: Range<Duration> = secs(5)..secs(35);

/// Returns a scenario with this fault and 20 calls per second, which leaves the servers nearly
/// idle.
pub(crate) fn outage(servers: usize, fault: Fault) -> Scenario {
    Scenario::new().servers(servers).rate(20.0).fault(fault)
}

pub(crate) fn all_servers(kind: FaultKind) -> Fault {
    Fault::new(kind, TROUBLE)
}

pub(crate) fn first_server(kind: FaultKind) -> Fault {
    Fault::new(kind, TROUBLE).on(0..1)
}

pub(crate) async fn attempt(cluster: &Cluster, call: Call) -> bool {
    timeout(cluster.timeout(), cluster.call(call)).await == Ok(Ok(()))
}

pub(crate) fn one_attempt(cluster: Cluster) -> impl AsyncFn(Call) -> bool {
    async move |call| attempt(&cluster, call).await
}

/// Returns a client that chooses the servers in turn, and makes one attempt.
pub(crate) fn round_robin(cluster: Cluster) -> impl AsyncFn(Call) -> bool {
    async move |call: Call| {
        let servers = cluster.servers();
        let server = &servers[call.key() as usize % servers.len()];
        timeout(cluster.timeout(), server.call(call)).await == Ok(Ok(()))
    }
}

/// Returns a client that makes up to three attempts per call, without a delay or a retry budget.
pub(crate) fn three_attempts(cluster: Cluster) -> impl AsyncFn(Call) -> bool {
    async move |call| {
        for _ in 0..3 {
            if attempt(&cluster, call).await {
                return true;
            }
        }
        false
    }
}

/// Returns a client with a crude circuit breaker, which rejects all calls for `open_for` after each
/// failure.
pub(crate) fn breaker(cluster: Cluster, open_for: Duration) -> impl AsyncFn(Call) -> bool {
    let open_until = Cell::new(Instant::now());
    async move |call| {
        if Instant::now() < open_until.get() {
            return false;
        }
        let is_ok = attempt(&cluster, call).await;
        if !is_ok {
            open_until.set(Instant::now() + open_for);
        }
        is_ok
    }
}

pub(crate) fn check_of(report: &Report, property: Property) -> Option<Check> {
    report.checks().iter().copied().find(|check| check.property == property)
}

#[track_caller]
pub(crate) fn assert_violates(report: &Report, property: Property) {
    assert!(check_of(report, property).is_some_and(|check| check.is_violation()), "{report}");
}

/// Asserts that the property holds. This also fails if the property does not apply to the scenario.
#[track_caller]
pub(crate) fn assert_holds(report: &Report, property: Property) {
    assert!(
        check_of(report, property).is_some_and(|check| check.found <= check.allowed),
        "{report}"
    );
}
