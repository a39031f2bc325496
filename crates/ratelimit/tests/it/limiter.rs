//! Limiters with many threads, clocks that misbehave, and the text form of limits.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use voussoir_core::{ManualClock, Nanos};
use voussoir_ratelimit::{KeyedLimiter, Limit, Limiter, TokenBucket};

/// Calls `check` `attempts` times on each thread and returns how many calls were allowed.
fn passing(threads: usize, attempts: usize, check: impl Fn() -> bool + Sync) -> usize {
    let passed = AtomicUsize::new(0);
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                let ours = (0..attempts).filter(|_| check()).count();
                passed.fetch_add(ours, Ordering::Relaxed);
            });
        }
    });
    passed.into_inner()
}

/// Every algorithm, with a limit of 1,000.
const THOUSAND: [&str; 10] = [
    "1000/s",
    "5/s burst 1000",
    "leaky 10/s burst 1000",
    "leaky 10/s queue 999",
    "fixed 1000/h",
    "fixed 10/h burst 1000",
    "fixed 1000/h anchored",
    "sliding 1000/s",
    "sliding 1000/1ms",
    "log 1000/h",
];

/// Each round has its own limiter, because races are most likely while the last tokens are taken.
#[test]
fn threads_under_a_frozen_clock_get_exactly_the_limit() {
    let (rounds, long_attempts) = crate::size((2, 2_000), (1_000, 100_000));
    for limit in THOUSAND.map(|text| text.parse::<Limit>().expect(text)) {
        for threads in [2, 4, 8, 16] {
            for round in 0..rounds {
                let attempts = if round % 100 == 0 { long_attempts } else { 2_000 };
                let clock = ManualClock::new();
                clock.set(Nanos::from_secs(round));
                let direct = Limiter::builder(limit).clock(clock.clone()).build().expect("valid");
                let keyed =
                    KeyedLimiter::<u64>::builder(limit).clock(clock).build().expect("valid");
                let passed = passing(threads, attempts, || direct.check().is_allowed());
                assert_eq!(passed, 1_000, "{limit} direct, {threads} threads");
                let passed = passing(threads, attempts, || keyed.check(&7).is_allowed());
                assert_eq!(passed, 1_000, "{limit} keyed, {threads} threads");
            }
        }
    }
}

#[test]
fn threads_that_refund_their_tokens_leave_the_whole_limit() {
    for limit in THOUSAND.map(|text| text.parse::<Limit>().expect(text)) {
        let clock = ManualClock::new();
        clock.set(Nanos::from_secs(1));
        let direct = Limiter::builder(limit).clock(clock.clone()).build().expect("valid");
        let keyed = KeyedLimiter::<u64>::builder(limit).clock(clock).build().expect("valid");
        thread::scope(|scope| {
            for thread in 1..=4_u32 {
                let (direct, keyed) = (&direct, &keyed);
                scope.spawn(move || {
                    for n in (1..200).map(|n| n % (17 * thread) + 1) {
                        if direct.check_n(n).is_allowed() {
                            direct.refund(n);
                        }
                        if keyed.check_n(&7, n).is_allowed() {
                            keyed.refund(&7, n);
                        }
                    }
                });
            }
        });
        assert_eq!(direct.peek_n(0).remaining(), 1_000, "{limit}");
        assert_eq!(keyed.peek_n(&7, 0).remaining(), 1_000, "{limit}");
    }
}

#[test]
fn unlimited_allows_everything_and_blocked_denies_it() {
    let limiter = |limit| Limiter::builder(limit).clock(ManualClock::new()).build().expect("valid");
    for n in [0, 1, u32::MAX] {
        let decision = limiter(Limit::Unlimited).check_n(n);
        assert!(decision.is_allowed());
        assert_eq!(decision.remaining(), u32::MAX);
        let decision = limiter(Limit::Blocked).check_n(n);
        assert_eq!((decision.is_allowed(), decision.exceeds_capacity()), (n == 0, n > 0));
        assert_eq!((decision.remaining(), decision.retry_after()), (0, None));
    }
}

#[test]
fn no_algorithm_denies_requests_until_a_clock_has_caught_up() {
    for limit in THOUSAND.map(|text| text.parse::<Limit>().expect(text)) {
        let clock = ManualClock::new();
        clock.set(Nanos::from_secs(1_000_000));
        let direct = Limiter::builder(limit).clock(clock.clone()).build().expect("valid");
        let keyed = KeyedLimiter::<u8>::builder(limit).clock(clock.clone()).build().expect("valid");
        assert!(direct.check_n(1_000).is_allowed() && keyed.check_n(&1, 1_000).is_allowed());
        let reset = direct.peek_n(0).reset_after();
        clock.set(clock.now().saturating_sub(Duration::from_secs(240 * 3600)));
        for decision in [direct.peek(), direct.check(), keyed.peek(&1), keyed.check(&1)] {
            assert!(!decision.is_allowed(), "{limit}");
            assert!(decision.retry_after() <= Some(reset + Duration::from_secs(3600)), "{limit}");
        }
    }
}

#[test]
fn after_a_clock_was_set_back_the_bucket_refills_normally() {
    let clock = ManualClock::new();
    clock.set(Nanos::from_secs(100_000));
    let bucket = TokenBucket::per_second(2).burst(4);
    let direct = Limiter::builder(bucket).clock(clock.clone()).build().expect("valid");
    let keyed = KeyedLimiter::<u8>::builder(bucket).clock(clock.clone()).build().expect("valid");
    assert!(direct.check_n(3).is_allowed() && keyed.check_n(&1, 3).is_allowed());

    clock.set(clock.now().saturating_sub(Duration::from_secs(24 * 3600)));
    let (direct_wait, keyed_wait) = (direct.check().retry_after(), keyed.check(&1).retry_after());
    assert_eq!((direct_wait, keyed_wait), (Some(Duration::from_millis(500)), direct_wait));

    clock.advance(Duration::from_secs(2));
    assert!(direct.check_n(4).is_allowed() && keyed.check_n(&1, 4).is_allowed());
    assert!(!direct.check().is_allowed() && !keyed.check(&1).is_allowed());
}

/// A thread that was suspended after it read the clock must not bring tokens back. In
/// golang/go#71360, a limiter exceeded its rate 5,000 times that way.
#[test]
fn a_late_reading_grants_nothing() {
    let limiter = Limiter::builder(TokenBucket::per_second(10)).build().expect("valid");
    let (late, now) = (Nanos::from_secs(50), Nanos::from_secs(100));
    assert!(limiter.check_n_at(now, 10).is_allowed());
    for _ in 0..100 {
        assert!(!limiter.check_at(late).is_allowed());
        assert!(!limiter.check_at(now).is_allowed());
    }
}

#[test]
fn peeking_takes_nothing_and_predicts_the_check() {
    let clock = ManualClock::new();
    let bucket = TokenBucket::per_second(2);
    let direct = Limiter::builder(bucket).clock(clock.clone()).build().expect("valid");
    let keyed = KeyedLimiter::<u8>::builder(bucket).clock(clock).build().expect("valid");
    for left in [1, 0] {
        assert!(direct.peek().is_allowed() && keyed.peek(&1).is_allowed());
        assert_eq!(direct.peek().remaining(), left);
        assert_eq!(direct.check().remaining(), left);
        assert_eq!(keyed.check(&1).remaining(), left);
    }
    assert!(!direct.peek().is_allowed() && !keyed.peek(&1).is_allowed());
    assert!(keyed.peek(&2).is_allowed());
    assert_eq!(keyed.len(), 1);
}

#[test]
fn a_throttled_key_survives_a_flood_and_the_memory_stays_bounded() {
    let (flood, max_keys) = crate::size((200_000, 2_000), (10_000_000, 100_000));
    let clock = ManualClock::new();
    clock.set(Nanos::from_secs(1));
    let limiter = KeyedLimiter::<u64>::builder(TokenBucket::per_minute(2))
        .max_keys(max_keys)
        .clock(clock.clone())
        .build()
        .expect("valid");
    let throttled = u64::MAX;
    assert!(limiter.check_n(&throttled, 2).is_allowed());
    for key in 0..flood {
        let _ = limiter.check(&key);
        assert!(limiter.len() <= max_keys);
        if key % 10_000 == 0 {
            clock.advance(Duration::from_micros(10));
        }
    }
    assert!(!limiter.check(&throttled).is_allowed());
    assert!(limiter.memory_bytes() < 64 * max_keys + 200_000, "{:?}", limiter.memory_bytes());

    // When all keys are idle, new ones find room without a background task.
    clock.advance(Duration::from_secs(2 * 60));
    for key in flood..flood + max_keys as u64 {
        let _ = limiter.check(&key);
    }
    assert_eq!(limiter.check(&(2 * flood)).remaining(), 1, "a state of its own");
}

#[test]
fn keys_without_room_share_a_limit() {
    let builder = KeyedLimiter::<u8>::builder(TokenBucket::per_second(2)).max_keys(1);
    let limiter = builder.clock(ManualClock::new()).build().expect("valid");
    assert!(limiter.check(&0).is_allowed());
    assert_eq!([1, 2, 3].map(|key| limiter.check(&key).is_allowed()), [true, true, false]);
}

#[test]
fn peeking_at_a_new_key_predicts_the_overflow() {
    let limiter = KeyedLimiter::<u8>::builder(TokenBucket::per_second(1))
        .max_keys(1)
        .clock(ManualClock::new())
        .build()
        .expect("valid");
    assert!(limiter.check(&0).is_allowed());
    for key in [1, 2] {
        let foreseen = limiter.peek(&key).is_allowed();
        assert_eq!(limiter.check(&key).is_allowed(), foreseen, "{key}");
    }
}

#[test]
fn a_removed_key_is_new_again() {
    let limiter = KeyedLimiter::<String>::builder(TokenBucket::per_day(1)).build().expect("valid");
    assert!(limiter.check("ada").is_allowed());
    assert!(!limiter.check("ada").is_allowed());
    assert!(limiter.remove("ada"));
    assert!(limiter.check("ada").is_allowed());
    assert!(!limiter.remove("grace"));
}

#[test]
fn a_limit_can_be_read_from_its_text() {
    let bucket =
        ["10/s", "100/min burst 20", "1000/h", "1/day burst 7", "5/30s", "3/1h30m", "1/1ns"];
    let others = [
        "1000/min debt 5000",
        "100/min burst 20 debt 3",
        "leaky 5/s",
        "leaky 5/s burst 10",
        "leaky 5/s queue 50",
        "fixed 100/min",
        "fixed 100/min anchored",
        "fixed 1000/day start 23h",
        "fixed 100/min burst 300",
        "fixed 1000/day burst 3000 start 23h",
        "sliding 100/min",
        "log 100/h",
        "unlimited",
        "blocked",
    ];
    for text in bucket.into_iter().chain(others) {
        let limit: Limit = text.parse().expect(text);
        assert_eq!(limit.to_string(), text);
    }
    let same = [
        ("10/second", "10/s"),
        (" 10 / sec ", "10/s"),
        ("10/1s", "10/s"),
        ("60/60s", "60/min"),
        ("1/24h", "1/day"),
        ("1/d", "1/day"),
        ("7/minutes", "7/min"),
        ("100/min  burst 100", "100/min"),
        ("2/500ms", "2/500ms"),
        ("leaky 5/s burst 1", "leaky 5/s"),
        ("leaky 5/s queue 0", "leaky 5/s"),
        ("leaky5/s", "leaky 5/s"),
        ("fixed 9/day start 49h", "fixed 9/day start 1h"),
        ("fixed 9/day start 0s", "fixed 9/day"),
        (" unlimited ", "unlimited"),
    ];
    for (text, shown) in same {
        let limit: Limit = text.parse().expect(text);
        assert_eq!(limit.to_string(), shown, "{text}");
    }
}

#[test]
fn errors_name_the_column_and_what_is_expected() {
    let cases = [
        ("", 1, "missing number at column 1: expected 0 to 4294967295"),
        ("ten/s", 1, "invalid algorithm `ten` at column 1: expected leaky, fixed, sliding, log"),
        ("leaky", 6, "missing number"),
        (
            "leaky 5/s queue 5 burst 5",
            19,
            "conflicting option `burst` at column 19: expected either",
        ),
        ("leaky 5/s queue 4294967295", 17, "invalid queue 4294967295 at column 17: expected 0 to"),
        ("leaky 5/s anchored", 11, "invalid option `anchored` at column 11: expected burst, queue"),
        (
            "fixed 5/s start",
            16,
            "invalid duration `` at column 16: expected a duration such as 30s",
        ),
        ("fixed 5/s start 1h anchored", 20, "conflicting option `anchored`"),
        ("fixed 5/s burst 4", 17, "invalid burst 4 at column 17: expected at least the limit, 5"),
        ("fixed 5/s anchored burst 6", 20, "conflicting option `burst`"),
        ("fixed 0/s", 7, "invalid limit 0 at column 7"),
        ("fixed 4/1ns", 7, "invalid limit 4 at column 7: expected up to 3 in 1ns"),
        ("sliding 50000000/s", 9, "invalid limit 50000000 at column 9: expected up to 32767 in 1s"),
        ("sliding 5/0s", 11, "invalid period 0s at column 11"),
        ("log 5/s burst 5", 9, "invalid option `burst` at column 9: expected no more options"),
        ("blocked 5", 9, "invalid option `5` at column 9: expected no more options"),
        ("-1/s", 1, "missing number"),
        ("4294967296/s", 1, "number too large at column 1: expected 0 to 4294967295"),
        ("10", 3, "missing `/`"),
        ("10 per s", 4, "missing `/`"),
        ("10//s", 3, "missing `/`"),
        ("10/", 4, "invalid period ``"),
        ("10/foo", 4, "invalid period `foo` at column 4: expected s, min, h, day"),
        ("10/30", 4, "invalid period `30`"),
        ("10/s burts 5", 6, "invalid option `burts` at column 6: expected burst, debt"),
        ("10/s burst", 11, "missing number"),
        ("10/s burst x", 12, "missing number"),
        ("10/s burst 5 burst 6", 14, "repeated option `burst`"),
        ("0/s", 1, "invalid tokens 0 at column 1: expected 1 or more"),
        ("10/s burst 0", 12, "invalid burst 0 at column 12: expected 1 or more"),
        ("9/1ns", 1, "invalid tokens 9 at column 1: expected at most 4 per nanosecond"),
        ("1/0s", 3, "invalid period 0s"),
    ];
    for (text, column, message) in cases {
        let error = text.parse::<Limit>().expect_err(text);
        assert_eq!(error.column(), column, "{text}: {error}");
        assert!(error.to_string().starts_with(message), "{text}: {error}");
    }
}

proptest::proptest! {
    #[test]
    fn no_text_panics_and_every_limit_is_read_back(
        text in "\\PC{0,40}|((leaky|fixed|sliding|log) ?)?[0-9]{1,11} ?/ ?[0-9]{0,3}(s|min|h|d|ms)?\
            ( (burst|debt|queue) [0-9]{0,11}| anchored| start [0-9]{1,3}(s|h)){0,2}",
    ) {
        if let Ok(limit) = text.parse::<Limit>() {
            proptest::prop_assert_eq!(limit.to_string().parse::<Limit>(), Ok(limit));
        }
    }
}

#[cfg(feature = "serde")]
#[test]
fn serde_reads_and_writes_the_text() {
    let limit: Limit = serde_json::from_str(r#""100/min burst 20""#).expect("a limit");
    assert_eq!(limit, TokenBucket::per_minute(100).burst(20).into());
    assert_eq!(serde_json::to_string(&limit).expect("a string"), r#""100/min burst 20""#);
    let error = serde_json::from_str::<Limit>(r#""10/foo""#).unwrap_err();
    assert!(error.to_string().contains("invalid period `foo` at column 4"), "{error}");
    assert!(serde_json::from_str::<Limit>("10").is_err());
}

/// `denied.to_string()` contained nanoseconds, so every log line was different (newcomer I).
#[test]
fn messages_round_the_wait_up_to_milliseconds() {
    let bucket = TokenBucket::new(1, Duration::from_nanos(29_967_248_883));
    let limiter = Limiter::builder(bucket).clock(ManualClock::new()).build().expect("valid");
    assert!(limiter.check().is_allowed());
    let denied = limiter.check().into_result().expect_err("no tokens");
    assert_eq!(denied.to_string(), "rate limited: cost 1, 0 of 1 left; retry after 29s968ms");
    let denied = limiter.check_n(2).into_result().expect_err("too many");
    assert_eq!(denied.to_string(), "rate limited: cost 2 exceeds the limit of 1");
}
