//! A planned Sentinel failover, in which two primaries are alive for several seconds.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::clients::{Client, Payments};
use crate::deployment::{self, LOGIN, replica_of, words};
use crate::server::wait_until;
use crate::{eventually, try_connect};

#[ignore = "waits for Sentinel; `.ci/run` runs it"]
#[tokio::test]
async fn no_payment_runs_twice_in_a_planned_failover_with_min_replicas_to_write() {
    assert_safe_only_if_all_replicas_are_required(1).await;
}

#[ignore = "waits for Sentinel; `.ci/run` runs it"]
#[tokio::test]
async fn a_planned_failover_with_two_replicas_must_require_both() {
    assert_safe_only_if_all_replicas_are_required(2).await;
}

async fn assert_safe_only_if_all_replicas_are_required(replicas: u32) {
    let Some(twice) = charged_twice(replicas, replicas).await else { return };
    assert_eq!(twice, 0);

    // As a control, check that payments do run twice with a lower `min-replicas-to-write`. That can
    // take several tries, because the connection may happen to find the new primary before the next
    // payment.
    for _ in 0..5 {
        if charged_twice(replicas, replicas - 1).await > Some(0) {
            return;
        }
    }
    panic!("the control with a lower setting has repeated no payment");
}

/// Sends payments during a failover, and then retries each of them. Returns how many were charged
/// twice.
async fn charged_twice(replicas: u32, min_replicas: u32) -> Option<usize> {
    // Only the old primary gets a setting above 1, as the crate's page advises.
    let options = words(&format!("--min-replicas-to-write {}", min_replicas.min(1)));
    let old = deployment::server(&options)?;
    let others: Vec<_> = (0..replicas).map(|_| replica_of(&old, &options)).collect();
    old.run(&format!("CONFIG SET min-replicas-to-write {min_replicas}"));

    let sentinel = deployment::sentinel(&old, &[]);
    let url = format!("redis+sentinel://{LOGIN}127.0.0.1:{}/main", sentinel.port());
    let payments = Payments::new(try_connect(&url).await.unwrap(), "payments".into());

    eventually("a payment succeeds", async || payments.call(0).await.is_ok()).await;
    wait_until("the replicas have its key", || {
        others.iter().all(|it| it.query::<u32>("DBSIZE") > 0)
    });

    // Send no payment while the replica is being promoted. A write that has not reached the replica
    // by then is lost, however Redis is configured.
    sentinel.run("SENTINEL FAILOVER main");
    wait_until("the replica has left", || old.info("connected_slaves") < Some(replicas));

    let start = Instant::now();
    let mut sent = 0;
    let mut refused = 0;
    // Continue until 60 payments have succeeded, which is long after the connection has moved to
    // the new primary.
    while sent - refused < 60 {
        assert!(start.elapsed() < Duration::from_secs(60), "writes have not resumed");
        sent += 1;
        refused += u32::from(payments.call(sent).await.is_err());
        sleep(Duration::from_millis(50)).await;
    }

    for number in 0..=sent {
        eventually("the repeat is answered", async || payments.call(number).await.is_ok()).await;
    }
    let twice = payments.charged_twice();
    println!(
        "min-replicas-to-write {min_replicas} | {sent} payments | {refused} refused | {twice} twice"
    );
    Some(twice)
}
