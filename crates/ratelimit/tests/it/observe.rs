//! The events that limiters report, and the observers for `tracing` and `metrics`.

use std::sync::{Arc, Mutex};

use voussoir_core::ManualClock;
use voussoir_ratelimit::observe::LimiterEvent;
use voussoir_ratelimit::{KeyedLimiter, Limiter, TokenBucket};

/// Four requests at once: two allowed, one denied, and one that can never be allowed.
const BUCKET: TokenBucket = TokenBucket::per_second(2);

#[test]
fn limiters_report_every_decision() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let observer = || {
        let seen = Arc::clone(&seen);
        move |event: &LimiterEvent<'_>| {
            seen.lock().expect("no panic before").push((event.outcome(), event.is_allowed()));
        }
    };
    let expected =
        [("allowed", true), ("allowed", true), ("denied", false), ("exceeds_capacity", false)];

    let direct = Limiter::builder(BUCKET).observer(observer()).clock(ManualClock::new()).build();
    let direct = direct.expect("valid");
    for n in [1, 1, 1, 3] {
        let _ = direct.check_n(n);
        let _ = direct.peek_n(n);
    }
    assert_eq!(std::mem::take(&mut *seen.lock().expect("no panic")), expected);

    let keyed = KeyedLimiter::<u8>::builder(BUCKET).observer(observer()).clock(ManualClock::new());
    let keyed = keyed.build().expect("valid");
    for n in [1, 1, 1, 3] {
        let _ = keyed.check_n(&7, n);
        let _ = keyed.peek_n(&7, n);
    }
    assert_eq!(*seen.lock().expect("no panic"), expected);
}

#[test]
fn a_panicking_observer_harms_no_call() {
    let builder = Limiter::builder(BUCKET).clock(ManualClock::new());
    let limiter = builder.observer(|_: &LimiterEvent<'_>| panic!("expected")).build();
    let limiter = limiter.expect("valid");
    assert!(limiter.check_n(2).is_allowed());
    assert!(!limiter.check().is_allowed());
}

#[cfg(feature = "metrics")]
mod metrics {
    use std::collections::BTreeMap;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::sync::{Arc, Mutex};

    use metrics::{
        Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
    };
    use voussoir_ratelimit::observe;
    use voussoir_ratelimit::rules::{MissingKey, Rule, RuleKey, RuleLimiter, RuleOrder, RuleSet};

    use crate::support::RequestInfo;

    /// Keeps counters by their name and labels.
    #[derive(Default)]
    struct Memory(Mutex<BTreeMap<String, Arc<AtomicU64>>>);

    impl Recorder for Memory {
        fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

        fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
            let mut counters = self.0.lock().expect("no panic before");
            let counter = counters.entry(key.to_string()).or_default();
            Counter::from_arc(Arc::clone(counter))
        }

        fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
            Gauge::noop()
        }

        fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
            Histogram::noop()
        }
    }

    #[test]
    fn decisions_are_counted_by_rule_and_outcome_and_not_by_key() {
        let memory = Memory::default();
        metrics::with_local_recorder(&memory, || {
            let rule = |name: &str, key| Rule::new(name, "1/h".parse().expect("valid"), key);
            let rules = [
                rule("tried", RuleKey::all()).shadow(true),
                rule("login", RuleKey::header("x-key")).missing(MissingKey::Refuse),
            ];
            let set = RuleSet::new(RuleOrder::FirstMatch, rules).expect("valid");
            let limiter = RuleLimiter::builder(set).observer(observe::metrics("api")).build();
            let limiter = limiter.expect("valid");
            let request = RequestInfo { headers: &[("x-key", "secret")], ..RequestInfo::default() };
            for request in [request, request, RequestInfo::default()] {
                let _ = limiter.check(&request);
            }
        });
        let counters = memory.0.into_inner().expect("no panic before");
        let counted = counters.iter().map(|(key, count)| {
            let labels = key.trim_start_matches("Key(ratelimit_decisions_total, [limiter = api, ");
            (labels.trim_end_matches("])"), count.load(Ordering::Relaxed))
        });
        assert_eq!(
            counted.collect::<Vec<_>>(),
            [
                ("rule = login, outcome = allowed, shadow = false", 1),
                ("rule = login, outcome = denied, shadow = false", 1),
                ("rule = login, outcome = key_missing, shadow = false", 1),
                ("rule = tried, outcome = allowed, shadow = true", 1),
                ("rule = tried, outcome = denied, shadow = true", 2),
            ]
        );
    }
}

#[cfg(feature = "tracing")]
mod tracing {
    use std::fmt::{Debug, Write};
    use std::sync::{Arc, Mutex};

    use tracing::field::{Field, Visit};
    use tracing::span::{Attributes, Id, Record};
    use tracing::{Event, Metadata, Subscriber};
    use voussoir_core::ManualClock;
    use voussoir_ratelimit::{Limiter, observe};

    /// Keeps each event as a line.
    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<String>>>);

    struct Line(String);

    impl Visit for Line {
        fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
            write!(self.0, " {}={value:?}", field.name()).expect("writing to a string cannot fail");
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
            let mut line = Line(format!("{} {}", metadata.level(), metadata.target()));
            event.record(&mut line);
            self.0.lock().expect("no panic before").push(line.0);
        }
    }

    #[test]
    fn a_decision_is_an_event() {
        let lines = Lines::default();
        tracing::subscriber::with_default(lines.clone(), || {
            let builder = Limiter::builder(super::BUCKET).clock(ManualClock::new());
            let limiter = builder.observer(observe::tracing("mail")).build().expect("valid");
            let _ = (limiter.check_n(2), limiter.check());
        });
        let target = "voussoir::ratelimit";
        let lines = lines.0.lock().expect("no panic before");
        assert_eq!(lines.len(), 2);
        assert!(lines[0].starts_with(&format!("TRACE {target} limiter=\"mail\"")), "{}", lines[0]);
        assert!(lines[0].contains("outcome=\"allowed\""), "{}", lines[0]);
        assert!(lines[1].starts_with(&format!("DEBUG {target}")), "{}", lines[1]);
        assert!(lines[1].contains("request denied; retry after 500ms"), "{}", lines[1]);
    }
}
