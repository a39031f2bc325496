//! The adapters for `tracing` and `metrics`.

#![cfg(any(feature = "tracing", feature = "metrics"))]

use std::time::Duration;

use voussoir_balance::BalancerEvent;

use crate::common::{check, eject, observed, pick_at, two_zones};

/// Ejects a backend and lets it return. Then makes both backends unhealthy, and one of them healthy
/// again.
fn cause_events(observer: impl Fn(&BalancerEvent) + Send + Sync + 'static) {
    let (builder, clock, _) = observed(2);
    let balancer = builder.observer(observer).build().expect("valid");
    eject(&balancer, "0");
    clock.advance(Duration::from_secs(1));
    pick_at(&balancer, "0").success();
    check(&balancer, "0", "FFF");
    check(&balancer, "1", "FFFSS");
}

/// Fails 20 calls in a row. The balancer first spills calls over to the other zone, and then
/// reports that all backends are failing.
fn cause_modes(observer: impl Fn(&BalancerEvent) + Send + Sync + 'static) {
    let balancer = two_zones().0.observer(observer).build().expect("valid");
    (0..20).for_each(|_| balancer.pick().expect("a backend").failure());
}

#[cfg(feature = "metrics")]
mod metrics_adapter {
    use std::collections::BTreeMap;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::sync::{Arc, Mutex};

    use metrics::{
        Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
    };

    /// A metrics recorder that stores each value under its name and labels.
    #[derive(Default)]
    struct Values(Mutex<BTreeMap<String, Arc<AtomicU64>>>);

    impl Values {
        fn value(&self, key: &Key) -> Arc<AtomicU64> {
            let mut values = self.0.lock().expect("not poisoned");
            Arc::clone(values.entry(key.to_string()).or_default())
        }
    }

    impl Recorder for Values {
        fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

        fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
            Counter::from_arc(self.value(key))
        }

        fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
            Gauge::from_arc(self.value(key))
        }

        fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
            Histogram::noop()
        }
    }

    #[test]
    fn gauges_show_zone_spillover_and_that_all_backends_are_failing() {
        let recorder = Values::default();
        metrics::with_local_recorder(&recorder, || {
            super::cause_modes(voussoir_balance::observe::metrics("shop"));
        });

        for name in ["balance_all_failing", "balance_spillover"] {
            let gauge = recorder.value(&Key::from_parts(name, &[("balancer", "shop")]));
            assert_eq!(gauge.load(Ordering::Relaxed), 1_f64.to_bits(), "{name}");
        }
    }

    #[test]
    fn events_are_counted_in_metrics_labeled_with_the_balancers_name() {
        let recorder = Values::default();
        metrics::with_local_recorder(&recorder, || {
            super::cause_events(voussoir_balance::observe::metrics("shop"));
        });

        let values = recorder.0.into_inner().expect("not poisoned");
        let lines: Vec<_> = values
            .iter()
            .map(|(key, value)| format!("{key} {}", value.load(Ordering::Relaxed)))
            .collect();

        assert_eq!(
            lines,
            [
                "Key(balance_ejections_total, [balancer = shop]) 1",
                "Key(balance_health_changes_total, [balancer = shop, to = healthy]) 1",
                "Key(balance_health_changes_total, [balancer = shop, to = unhealthy]) 2",
                // Panic mode began and ended, so the gauge is back at 0.0. The recorder prints a
                // gauge's `f64` bits as an integer, which is 0 here.
                "Key(balance_panic, [balancer = shop]) 0",
                "Key(balance_returns_total, [balancer = shop]) 1",
            ]
        );
    }
}

#[cfg(feature = "tracing")]
mod tracing_adapter {
    use test_support::capture_logs;

    #[test]
    fn zone_spillover_and_the_failure_of_all_backends_are_logged() {
        let lines = capture_logs("voussoir::balance", || {
            super::cause_modes(voussoir_balance::observe::tracing("shop"));
        });

        for start in ["INFO message=the local zone lacks", "WARN message=most calls fail"] {
            assert!(lines.iter().any(|line| line.starts_with(start)), "{lines:?}");
        }
    }

    #[test]
    fn events_are_logged_with_the_name_of_the_balancer() {
        let lines = capture_logs("voussoir::balance", || {
            super::cause_events(voussoir_balance::observe::tracing("shop"));
        });

        assert_eq!(
            lines,
            [
                concat!(
                    r#"WARN message=ejected balancer="shop" backend="0" duration=100ms "#,
                    "success_rate=0.51 best_peer_rate=1.0 calls_without_success=5"
                ),
                r#"INFO message=returned balancer="shop" backend="0""#,
                r#"WARN message=unhealthy balancer="shop" backend="0""#,
                r#"WARN message=unhealthy balancer="shop" backend="1""#,
                concat!(
                    "WARN message=too few backends are healthy, so unhealthy ones get calls, too ",
                    r#"balancer="shop""#
                ),
                r#"INFO message=healthy balancer="shop" backend="1""#,
                r#"INFO message=only healthy backends get calls again balancer="shop""#,
            ]
        );
    }
}
