//! Observers: panics, calls back into the breaker, and the adapters for `tracing` and `metrics`.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use voussoir_breaker::{
    Backoff, BreakerEvent, BreakerState, Bulkhead, CircuitBreaker, ManualClock, Retry, StopReason,
    Window,
};

fn panics(_: &BreakerEvent) {
    panic!("in the observer");
}

#[test]
fn a_panic_in_an_observer_does_not_affect_the_call() {
    let breaker = CircuitBreaker::builder().window(1).observer(panics).build().expect("valid");
    // The permit is dropped by a panic, and the observer panics again: that must not abort the
    // process.
    let call = || breaker.call(|| -> Result<(), ()> { panic!("in the call") });
    assert!(catch_unwind(AssertUnwindSafe(call)).is_err());
    assert_eq!(breaker.state(), BreakerState::Open);
    assert!(breaker.try_acquire().is_err());

    let pool = Bulkhead::builder(1).observer(panics).build().expect("valid");
    let running = pool.try_acquire().expect("free");
    assert!(pool.try_acquire().is_err());
    drop(running);
    assert_eq!(pool.available(), 1);

    let retry = Retry::builder(Backoff::fixed(Duration::ZERO)).idempotent().observer(panics);
    let retry = retry.build().expect("valid");
    let error = retry.call(|_| {}, |_| Err::<(), _>(())).expect_err("all attempts fail");
    assert_eq!((error.stop, error.attempts), (StopReason::MaxAttempts, 3));
}

#[test]
fn an_observer_may_change_the_state() {
    for window in [Window::Calls(1), Window::Calls(100), Window::Time(Duration::from_secs(16))] {
        let observed = Arc::new(OnceLock::<Weak<CircuitBreaker<ManualClock>>>::new());
        let own = Arc::clone(&observed);
        let builder = CircuitBreaker::builder().window(window).min_calls(1).half_open_calls(1);
        let builder = builder.clock(ManualClock::new()).observer(move |event| {
            let breaker = own.get().and_then(Weak::upgrade).expect("in use");
            let BreakerEvent::StateChanged { to, .. } = *event else { return };
            assert_eq!(breaker.state(), to);
            if to == BreakerState::Open {
                breaker.reset();
                breaker.try_acquire().expect("closed again").success();
            }
        });
        let breaker = Arc::new(builder.build().expect("valid"));
        observed.set(Arc::downgrade(&breaker)).expect("set once");
        for _ in 0..3 {
            breaker.try_acquire().expect("closed").failure();
        }
        let stats = breaker.stats();
        assert_eq!((stats.state, stats.reopenings), (BreakerState::Closed, 0), "{window:?}");
    }
}

/// Causes most kinds of events.
#[cfg(any(feature = "tracing", feature = "metrics"))]
fn cause_events<O: Fn(&BreakerEvent) + Send + Sync + 'static>(observer: impl Fn() -> O) {
    use voussoir_breaker::{ErrorClass, Hedge};

    let clock = ManualClock::new();
    let builder = CircuitBreaker::builder().window(1).half_open_calls(1).observer(observer());
    let builder = builder.open_for(Duration::from_secs(5)).clock(clock.clone());
    let breaker = builder.build().expect("valid");
    breaker.try_acquire().expect("closed").failure();
    assert!(breaker.try_acquire().is_err() && breaker.try_acquire().is_err());
    clock.advance(Duration::from_secs(5));
    breaker.try_acquire().expect("half-open").success();
    breaker.isolate();
    assert!(breaker.try_acquire().is_err());
    breaker.metrics_only();
    breaker.try_acquire().expect("admitted").failure();

    let pool = Bulkhead::builder(0).observer(observer()).build().expect("valid");
    assert!(pool.acquire().is_err());

    let retry = Retry::builder(Backoff::fixed(Duration::from_millis(50))).idempotent();
    let retry = retry.observer(observer()).build().expect("valid");
    let second =
        |attempt: voussoir_breaker::Attempt| if attempt.number > 1 { Ok(()) } else { Err(()) };
    assert!(retry.call(|_| {}, second).is_ok());
    assert!(retry.call_with(|_| {}, |_| Err::<(), _>(()), |()| ErrorClass::Permanent).is_err());
    assert!(retry.call(|_| {}, |_| Ok::<_, ()>(())).is_ok());

    let hedge = Hedge::builder().delay(Duration::ZERO).max_ratio(1.0).observer(observer());
    let hedge = hedge.build().expect("valid");
    let sim = crate::common::Sim::new();
    let call = hedge.call_async(sim.clone(), |attempt| async move {
        if attempt.number == 1 { std::future::pending().await } else { Ok::<_, ()>(()) }
    });
    assert!(sim.block_on(call).is_ok());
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
            cause_events(|| voussoir_breaker::observe::metrics("shop"));
        });
        let values = memory.0.into_inner().expect("no panic");
        let text = |(key, value): (&String, &Arc<AtomicU64>)| {
            let value = value.load(Ordering::Relaxed);
            format!("{} {value}", key.trim_start_matches("Key(").trim_end_matches(')'))
        };
        assert_eq!(
            values.iter().map(text).collect::<Vec<_>>(),
            [
                "breaker_refusals_total, [breaker = shop] 3",
                "breaker_transitions_total, [breaker = shop, from = closed, to = isolated] 1",
                "breaker_transitions_total, [breaker = shop, from = closed, to = open] 1",
                "breaker_transitions_total, [breaker = shop, from = half_open, to = closed] 1",
                "breaker_transitions_total, [breaker = shop, from = isolated, to = metrics_only] 1",
                "breaker_transitions_total, [breaker = shop, from = open, to = half_open] 1",
                "breaker_would_open_total, [breaker = shop] 1",
                "bulkhead_refusals_total, [bulkhead = shop, reason = zero_limit] 1",
                "hedge_attempts_total, [hedge = shop] 1",
                "hedge_wins_total, [hedge = shop] 1",
                "retry_calls_total, [retry = shop, outcome = permanent] 1",
                "retry_calls_total, [retry = shop, outcome = success] 2",
                "retry_retries_total, [retry = shop, class = transient] 1",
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
            cause_events(|| voussoir_breaker::observe::tracing("shop"));
        });
        assert_eq!(
            *lines.0.lock().expect("no panic"),
            [
                r#"WARN breaker="shop" from="closed" to="open" generation=1"#,
                r#"DEBUG breaker="shop" refused="open" retry_after_ms=5000"#,
                r#"DEBUG breaker="shop" refused="open" retry_after_ms=5000"#,
                r#"INFO breaker="shop" from="open" to="half_open" generation=2"#,
                r#"INFO breaker="shop" from="half_open" to="closed" generation=3"#,
                r#"INFO breaker="shop" from="closed" to="isolated" generation=4"#,
                r#"DEBUG breaker="shop" refused="open""#,
                r#"INFO breaker="shop" from="isolated" to="metrics_only" generation=5"#,
                r#"WARN breaker="shop" would_open=true calls=1 failures=1 slow=0"#,
                r#"DEBUG bulkhead="shop" refused="zero_limit""#,
                r#"DEBUG retry="shop" attempt=1 class="transient" delay_ms=50"#,
                r#"TRACE retry="shop" attempts=2"#,
                r#"DEBUG retry="shop" attempts=1 reason="permanent""#,
                r#"DEBUG hedge="shop" started=2"#,
                r#"TRACE hedge="shop" won=2"#,
            ]
        );
    }
}
