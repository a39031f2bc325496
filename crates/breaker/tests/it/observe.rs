//! Observers: panics, calls back into the breaker, and the adapters for `tracing` and `metrics`.

use std::future::pending;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};

use voussoir_breaker::{
    BreakerEvent, BreakerState, Bulkhead, CircuitBreaker, Hedge, Policy, Retry,
};

use crate::common::{Events, MS, SECOND};

#[test]
fn a_panic_in_an_observer_does_not_affect_the_call() {
    cause_events(|_| panic!("in the observer"));

    // A panic drops the permit, and the observer panics again. That must not abort the process.
    let breaker = CircuitBreaker::builder()
        .consecutive_failures(1)
        .observer(|_| panic!("in the observer"))
        .build()
        .unwrap();
    assert!(
        catch_unwind(AssertUnwindSafe(|| breaker
            .try_acquire()
            .map(|_permit| panic!("in the call"))))
        .is_err()
    );
    assert_eq!(breaker.state(), BreakerState::Open);
}

#[test]
fn an_observer_may_change_the_state() {
    let observed = Arc::new(OnceLock::<CircuitBreaker>::new());
    let own = Arc::clone(&observed);
    let options = CircuitBreaker::builder()
        .consecutive_failures(1)
        .observer(move |_| own.get().unwrap().reset());
    let breaker = observed.get_or_init(|| options.build().unwrap());
    breaker.try_acquire().unwrap().failure();
    assert_eq!(breaker.state(), BreakerState::Closed);
}

#[test]
fn the_observers_of_a_policy_hear_its_parts_beside_their_own() {
    let heard: [Events; 3] = Default::default();
    let breaker = CircuitBreaker::builder().observer(heard[0].observer());
    let policy = Policy::builder()
        .observer(heard[1].observer())
        .breaker(breaker)
        .observer(heard[2].observer());
    policy.build().unwrap().breaker().unwrap().isolate();
    assert_eq!(heard.map(|events| events.take().len()), [1; 3]);
}

/// Causes all kinds of events with one policy.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn cause_events(observer: impl Fn(&BreakerEvent) + Send + Sync + 'static) {
    let policy = Policy::builder()
        .retry(Retry::new(50 * MS).idempotent())
        .hedge(Hedge::new(SECOND))
        .breaker(CircuitBreaker::builder().consecutive_failures(3).open_for(10 * SECOND))
        .bulkhead(Bulkhead::builder(2));
    let policy = policy.observer(observer).build().unwrap();
    let hedged = policy.call_async(|attempt| async move {
        if attempt.is_hedge { Ok::<_, ()>(()) } else { pending().await }
    });
    assert!(hedged.await.is_ok());
    let hang = || {
        policy.call_async(|attempt| async move {
            if attempt.number > 1 { Err::<(), _>(()) } else { pending().await }
        })
    };
    let _ = tokio::join!(biased; hang(), hang());
}

#[cfg(feature = "metrics")]
mod with_metrics {
    use std::collections::BTreeMap;
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicU64, Ordering};

    use metrics::{
        Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
    };

    use super::*;

    /// Stores counters by name and labels.
    #[derive(Default)]
    struct Memory(Mutex<BTreeMap<String, Arc<AtomicU64>>>);

    impl Memory {
        fn value(&self, key: &Key) -> Arc<AtomicU64> {
            let mut values = self.0.lock().expect("no panic");
            Arc::clone(values.entry(key.to_string()).or_default())
        }
    }

    impl Recorder for Memory {
        fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

        fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
            Counter::from_arc(self.value(key))
        }

        fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
            Gauge::noop()
        }

        fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
            Histogram::noop()
        }
    }

    #[test]
    fn events_are_counted() {
        let memory = Memory::default();
        metrics::with_local_recorder(&memory, || {
            cause_events(voussoir_breaker::observe::metrics("shop"));
        });
        let values = memory.0.into_inner().expect("no panic");
        let text = |(key, value): (&String, &Arc<AtomicU64>)| {
            let value = value.load(Ordering::Relaxed);
            format!("{} {value}", key.trim_start_matches("Key(").trim_end_matches(')'))
        };
        assert_eq!(
            values.iter().map(text).collect::<Vec<_>>(),
            [
                "breaker_refusals_total, [breaker = shop] 1",
                "breaker_transitions_total, [breaker = shop, from = closed, to = open] 1",
                "bulkhead_refusals_total, [bulkhead = shop, reason = full] 2",
                "policy_calls_total, [policy = shop, outcome = breaker_open] 2",
                "policy_calls_total, [policy = shop, outcome = success] 1",
                "policy_hedge_wins_total, [policy = shop] 1",
                "policy_hedges_total, [policy = shop] 3",
                "policy_retries_total, [policy = shop, class = timed_out] 2",
                "policy_timeouts_total, [policy = shop] 2",
            ]
        );
    }
}

#[cfg(feature = "tracing")]
mod with_tracing {
    use std::fmt::{Debug, Write};
    use std::sync::Mutex;

    use tracing::field::{Field, Visit};
    use tracing::span::{Attributes, Id, Record};
    use tracing::{Event, Metadata, Subscriber};

    use super::*;

    /// Stores each event as a line.
    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<String>>>);

    struct Line(String);

    impl Visit for Line {
        fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
            write!(self.0, " {}={value:?}", field.name()).expect("a string grows");
        }
    }

    impl Subscriber for Lines {
        fn enabled(&self, _: &Metadata<'_>) -> bool {
            true
        }

        fn new_span(&self, _: &Attributes<'_>) -> Id {
            Id::from_u64(1)
        }

        fn record(&self, _: &Id, _: &Record<'_>) {}
        fn record_follows_from(&self, _: &Id, _: &Id) {}
        fn enter(&self, _: &Id) {}
        fn exit(&self, _: &Id) {}

        fn event(&self, event: &Event<'_>) {
            let metadata = event.metadata();
            assert_eq!(metadata.target(), "voussoir::breaker");
            let mut line = Line(metadata.level().to_string());
            event.record(&mut line);
            self.0.lock().expect("no panic").push(line.0);
        }
    }

    #[test]
    fn events_are_logged() {
        let lines = Lines::default();
        tracing::subscriber::with_default(lines.clone(), || {
            cause_events(voussoir_breaker::observe::tracing("shop"));
        });
        assert_eq!(
            *lines.0.lock().expect("no panic"),
            [
                r#"DEBUG policy="shop" hedge="started""#,
                r#"TRACE policy="shop" hedge="won""#,
                r#"DEBUG policy="shop" hedge="started""#,
                r#"DEBUG bulkhead="shop" refused="full""#,
                r#"DEBUG policy="shop" hedge="started""#,
                r#"DEBUG bulkhead="shop" refused="full""#,
                r#"DEBUG policy="shop" timed_out=1"#,
                r#"DEBUG policy="shop" attempt=1 class="timed_out" delay_ms=50"#,
                r#"DEBUG policy="shop" timed_out=1"#,
                r#"DEBUG policy="shop" attempt=1 class="timed_out" delay_ms=50"#,
                r#"WARN breaker="shop" from="closed" to="open""#,
                r#"DEBUG policy="shop" attempts=2 reason="breaker_open""#,
                r#"DEBUG breaker="shop" refused="open" retry_after_ms=10000"#,
                r#"DEBUG policy="shop" attempts=2 reason="breaker_open""#,
            ]
        );
    }
}
