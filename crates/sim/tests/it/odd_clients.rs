//! The simulator still gives a verdict for a client that hangs, spins, fakes its successes, or
//! panics.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use voussoir_sim::{Call, Cluster, FaultKind, Property, Scenario};

use crate::common::*;

#[test]
fn a_call_without_a_timeout_violates_recovery() {
    let scenario = outage(1, all_servers(FaultKind::Hang));
    let report =
        scenario.run(|cluster| async move |call| cluster.call(call).await.is_ok()).unwrap();

    assert_violates(&report, Property::Recovery);
    assert!(report.to_string().contains("never ended"), "{report}");
}

#[test]
fn time_does_not_go_back_for_the_destructor_of_a_call_that_never_ends() {
    static SHORTEST: Mutex<Duration> = Mutex::new(Duration::MAX);

    struct Stopwatch(Instant);

    impl Drop for Stopwatch {
        fn drop(&mut self) {
            let mut shortest = SHORTEST.lock();
            *shortest = self.0.elapsed().min(*shortest);
        }
    }

    let report = Scenario::new().rate(1.0).run(|_| {
        async |_| {
            let _stopwatch = Stopwatch(Instant::now());
            std::future::pending().await
        }
    });
    assert!(report.is_ok());
    assert!((secs(600)..secs(602)).contains(&*SHORTEST.lock()), "{SHORTEST:?}");
}

#[test]
fn endless_retries_without_a_delay_are_counted_and_end() {
    let scenario = outage(1, all_servers(FaultKind::Down)).rate(0.5);
    let spins = |cluster: Cluster| {
        async move |call| {
            while cluster.call(call).await.is_err() {}
            true
        }
    };
    let report = scenario.run(spins).unwrap();

    let totals = report.client();
    assert!(totals.failed > 0);
    assert_eq!(totals.attempts, totals.calls + 999 * totals.failed);
    assert_violates(&report, Property::Amplification);
}

#[test]
fn a_faked_success_counts_as_a_failure() {
    let report = Scenario::new().rate(10.0).run(|_| async |_| true).unwrap();

    assert_eq!(report.client().failed, report.client().calls);
    assert_violates(&report, Property::NoHarm);
    assert!(report.to_string().contains("returned true without"), "{report}");
}

#[test]
fn a_panic_in_a_call_violates_recovery() {
    let panics_once = |cluster: Cluster| {
        async move |call: Call| {
            assert_ne!(call.key(), 3, "this panic is part of the test");
            attempt(&cluster, call).await
        }
    };
    assert_violates(&Scenario::new().rate(1.0).run(panics_once).unwrap(), Property::Recovery);
}

#[test]
#[should_panic(expected = "no client")]
fn a_panic_while_creating_the_client_reaches_the_test() {
    let _ = Scenario::new().run(|cluster| {
        assert!(cluster.servers().is_empty(), "no client");
        one_attempt(cluster)
    });
}

#[test]
#[should_panic(expected = "no changes")]
fn a_panic_in_a_watcher_reaches_the_test() {
    let _ = Scenario::new().rate(1.0).join(secs(1), 1).run(|cluster| {
        cluster.watch(|_| panic!("no changes"));
        one_attempt(cluster)
    });
}
