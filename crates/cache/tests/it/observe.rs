//! What the adapters for `metrics` and `tracing` report.

use std::sync::Arc;

use anyhow::anyhow;
use parking_lot::Mutex;
use voussoir_cache::{Cache, CacheEvent, ManualClock, observe};

use crate::support::SEC;

#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<String>>>);

/// Removes an entry for each cause, and then fails to load one.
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

    cache.get_or_load(&5, |_| Err(anyhow!("refused").context("no connection"))).unwrap_err();
}

#[cfg(feature = "metrics")]
mod with_metrics {
    use metrics::{
        Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
    };

    use super::{Lines, cause_events, observe};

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
    use std::fmt::{Debug, Write};

    use tracing::field::{Field, Visit};
    use tracing::span::{Attributes, Id, Record};
    use tracing::{Event, Metadata, Subscriber};

    use super::{Lines, cause_events, observe};

    struct Line(String);

    impl Visit for Line {
        fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
            write!(self.0, " {}={value:?}", field.name()).unwrap();
        }
    }

    impl Subscriber for Lines {
        fn enabled(&self, metadata: &Metadata<'_>) -> bool {
            metadata.target() == "voussoir::cache"
        }

        fn new_span(&self, _: &Attributes<'_>) -> Id {
            Id::from_u64(1)
        }

        fn record(&self, _: &Id, _: &Record<'_>) {}
        fn record_follows_from(&self, _: &Id, _: &Id) {}
        fn enter(&self, _: &Id) {}
        fn exit(&self, _: &Id) {}

        fn event(&self, event: &Event<'_>) {
            let mut line = Line(event.metadata().level().to_string());
            event.record(&mut line);
            self.0.lock().push(line.0);
        }
    }

    #[test]
    fn the_log_has_the_causes_of_removals_and_errors() {
        let lines = Lines::default();
        tracing::subscriber::set_global_default(lines.clone()).unwrap();
        cause_events(observe::tracing("users"));

        // The subscriber is global, so it also gets the events of other tests.
        let mut lines = lines.0.lock().clone();
        lines.retain(|line| line.contains("users"));
        assert_eq!(
            lines,
            [
                r#"TRACE cache="users" removed="replaced""#,
                r#"TRACE cache="users" removed="capacity""#,
                r#"TRACE cache="users" removed="rejected""#,
                r#"TRACE cache="users" removed="removed""#,
                r#"TRACE cache="users" removed="expired""#,
                r#"WARN message=load failed cache="users" took=0ns error="no connection: refused""#,
            ]
        );
    }
}
