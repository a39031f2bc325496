//! What the adapters for `metrics` and `tracing` report.

use voussoir_cache::{Cache, CacheEvent, ManualClock, observe};

use crate::support::SEC;

/// Triggers one removal for each `RemovalCause`, and then a failed load.
fn cause_events(observer: impl Fn(&CacheEvent<'_, u8, u64>) + Send + Sync + 'static) {
    let clock = ManualClock::new();
    let builder = Cache::<u8, u64>::builder(1).weigher(|_, &weight| weight).ttl(SEC);
    let cache = builder.clock(&clock).observer(observer).build().unwrap();

    for (key, weight) in [(1, 1), (1, 1), (2, 1), (3, 2)] {
        cache.insert(key, weight);
    }
    cache.remove(&2);

    cache.insert(4, 1);
    clock.advance(SEC);
    cache.remove_expired();

    cache.get_or_load(&5, |_| Err(std::io::ErrorKind::NotConnected)).unwrap_err();
}

#[cfg(feature = "metrics")]
mod with_metrics {
    use std::sync::Arc;

    use metrics::{
        Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
    };
    use parking_lot::Mutex;

    use super::{cause_events, observe};

    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<String>>>);

    impl Lines {
        fn register(&self, key: &Key) {
            let labels = key.labels().map(|label| format!("{}={}", label.key(), label.value()));
            let labels = labels.collect::<Vec<_>>().join(" ");
            self.0.lock().push(format!("{} {labels}", key.name()));
        }
    }

    impl Recorder for Lines {
        fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

        fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
            self.register(key);
            Counter::noop()
        }

        fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
            self.register(key);
            Gauge::noop()
        }

        fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
            self.register(key);
            Histogram::noop()
        }
    }

    #[test]
    fn metrics_have_their_documented_names_and_labels() {
        let lines = Lines::default();
        metrics::with_local_recorder(&lines, || cause_events(observe::metrics("users")));

        assert_eq!(
            *lines.0.lock(),
            [
                "cache_failed_batches_total cache=users",
                "cache_unwritten_total cache=users",
                "cache_removals_total cache=users cause=replaced",
                "cache_removals_total cache=users cause=capacity",
                "cache_removals_total cache=users cause=rejected",
                "cache_removals_total cache=users cause=removed",
                "cache_removals_total cache=users cause=expired",
                "cache_reads_total cache=users result=miss",
                "cache_load_seconds cache=users outcome=failure",
            ]
        );
    }
}

#[cfg(feature = "tracing")]
mod with_tracing {
    use std::future::pending;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use futures_util::FutureExt;
    use test_support::capture_logs;

    use super::{Cache, cause_events, observe};

    #[test]
    fn the_tracing_observer_logs_removal_causes_and_load_errors() {
        let lines = capture_logs("voussoir::cache", || cause_events(observe::tracing("users")));

        assert_eq!(
            lines,
            [
                r#"TRACE cache="users" removed="replaced""#,
                r#"TRACE cache="users" removed="capacity""#,
                r#"TRACE cache="users" removed="rejected""#,
                r#"TRACE cache="users" removed="removed""#,
                r#"TRACE cache="users" removed="expired""#,
                r#"WARN message=load failed cache="users" took=0ns error="NotConnected""#,
            ]
        );
    }

    /// Returns the level of each line that a cache logs during `work`.
    fn levels(work: impl FnOnce(Cache<u32, u32>)) -> Vec<String> {
        let cache = Cache::builder(1_000).observer(observe::tracing("users")).build().unwrap();
        let lines = capture_logs("voussoir::cache", || work(cache));
        lines.iter().map(|line| line.split(' ').next().unwrap().to_owned()).collect()
    }

    #[test]
    fn missing_rows_and_canceled_loads_log_no_warning() {
        let levels = levels(|cache| {
            let batch = cache.get_many_or_load_async(0..500, async |_| Ok::<_, ()>([(7, 7)]));
            assert_eq!(batch.now_or_never().unwrap().unwrap().len(), 1);

            let canceled = cache.get_or_load_async(&0, |_| pending::<Result<u32, ()>>());
            assert!(canceled.now_or_never().is_none());
        });

        assert_eq!(levels, ["DEBUG"; 501]);
    }

    #[test]
    fn a_panicking_loader_logs_a_warning() {
        let load = |_| -> Result<u32, ()> { panic!("in the loader") };
        let levels = levels(|cache| {
            catch_unwind(AssertUnwindSafe(|| cache.get_or_load(&0, load))).unwrap_err();

            let shared = cache.get_or_load_async(&1, move |key| async move { load(key) });
            shared.now_or_never().unwrap().unwrap_err();
        });

        assert_eq!(levels, ["WARN"; 2]);
    }
}
