//! Compares the token bucket with one that counts in exact fractions.

use std::time::Duration;

use proptest::prelude::*;
use voussoir_core::Nanos;
use voussoir_ratelimit::{LimitAlgorithm, TokenBucket};

/// Counts time in units of 1/tokens ns: a nanosecond has `tokens` units, and a token has `period`
/// units.
struct Exact {
    tokens: i128,
    period: i128,
    burst: i128,
    full_at: i128,
}

impl Exact {
    fn of(bucket: &TokenBucket) -> Self {
        Self {
            tokens: bucket.tokens().into(),
            period: i128::try_from(bucket.period().as_nanos()).expect("10,000 days at most"),
            burst: bucket.capacity().into(),
            full_at: 0,
        }
    }

    /// Returns how many units are left after the request. A negative result means that it must be
    /// denied.
    fn room(&self, now: u64, n: u32) -> i128 {
        let now = i128::from(now) * self.tokens;
        let after = self.full_at.max(now) + i128::from(n) * self.period;
        now + self.burst * self.period - after
    }

    fn take(&mut self, now: u64, n: u32) {
        let now = i128::from(now) * self.tokens;
        self.full_at = self.full_at.max(now) + i128::from(n) * self.period;
    }
}

/// Generates steps of time: most are short compared to the distance of tokens, some are long, some
/// go back.
fn step() -> impl Strategy<Value = i64> {
    prop_oneof![
        3 => Just(0),
        6 => 0..100_i64,
        6 => 0..2_000_000_i64,
        3 => 0..3_000_000_000_i64,
        1 => 0..4_000_000_000_000_i64,
        1 => -2_000_000_000..0_i64,
    ]
}

fn requests() -> impl Strategy<Value = Vec<(i64, u32)>> {
    prop::collection::vec(
        (step(), prop_oneof![5 => Just(1_u32), 2 => 0..20_u32, 1 => any::<u32>()]),
        1..300,
    )
}

fn bucket() -> impl Strategy<Value = TokenBucket> {
    let tokens = prop_oneof![1..20_u32, 1..2_000_000_u32, any::<u32>()];
    let period = prop_oneof![
        Just(1_000_000_000_u64),
        Just(60_000_000_000),
        1..1_000_u64,
        1..1_000_000_000_000_u64,
        Just(86_400_000_000_000 * 365),
    ];
    let burst = prop_oneof![1..5_u32, 1..10_000_u32, any::<u32>()];
    (tokens, period, burst)
        .prop_map(|(tokens, period, burst)| {
            TokenBucket::new(tokens, Duration::from_nanos(period)).burst(burst)
        })
        .prop_filter("a configuration that is allowed", |bucket| bucket.validate().is_ok())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases()))]

    /// Greedy clients retry as soon as the decision says so.
    #[test]
    fn the_bound_of_burst_and_rate_holds_in_any_time(
        bucket in bucket(),
        requests in requests(),
        start in 0..1_u64 << 60,
        is_greedy in any::<bool>(),
    ) {
        let Exact { tokens, period, burst, .. } = Exact::of(&bucket);
        // The clock's reading is rounded by less than a tick. There are up to four ticks per
        // nanosecond, but at most 2^62 in a full bucket.
        let tick = period / (4 * period / tokens).min((1 << 62) / burst) + 1;
        let (mut state, mut now) = (0, start);
        let mut passed = Vec::<(u64, u32)>::new();
        for (step, n) in requests {
            now = now.saturating_add(step.unsigned_abs());
            let decision = bucket.check_at(Nanos::from_nanos(now), &mut state, n);
            let wait = decision.retry_after().filter(|_| is_greedy);
            if let Some(wait) = wait {
                now = Nanos::from_nanos(now).saturating_add(wait).as_nanos();
                // After 73 years, the clock of the bucket can stand still.
                if now > 1 << 61 {
                    break;
                }
                prop_assert!(bucket.check_at(Nanos::from_nanos(now), &mut state, n).is_allowed());
            }
            if decision.is_allowed() || wait.is_some() {
                passed.push((now, n));
            }
        }
        for (index, (from, _)) in passed.iter().enumerate() {
            let mut sum = 0;
            for (to, n) in &passed[index..] {
                sum += i128::from(*n);
                let most = burst * period + i128::from(to - from) * tokens + tick;
                prop_assert!(sum * period <= most, "{bucket}: {sum} in {} ns", to - from);
            }
        }
    }

    /// Decisions may differ only if the exact margin is below the resolution of the bucket.
    #[test]
    fn decides_like_exact_arithmetic(bucket in bucket(), requests in requests(), start in 0..1_u64 << 60) {
        let mut exact = Exact::of(&bucket);
        let mut state = 0;
        let mut now = start;
        // A tick in units: a quarter of a nanosecond, or 2^-62 of the full bucket if that is more.
        // The clock is rounded twice, so the bound is two ticks.
        let tick = (exact.tokens / 4 + 1).max((exact.burst * exact.period) >> 61);
        for (step, n) in requests {
            now = now.saturating_add_signed(step);
            let decision = bucket.check_at(Nanos::from_nanos(now), &mut state, n);
            let room = exact.room(now, n);
            if decision.is_allowed() != (room >= 0) && n > 0 {
                prop_assert!(room.abs() <= 2 * tick, "{bucket}: room {room}, tick {tick}");
            }
            prop_assert_eq!(decision.exceeds_capacity(), n > bucket.capacity());
            if decision.is_allowed() && n > 0 {
                exact.take(now, n);
            }
        }
    }

    #[test]
    fn decides_exactly_where_tokens_are_whole_nanoseconds_apart(
        distance in 1..10_000_000_u64,
        burst in 1..10_000_u32,
        requests in requests(),
    ) {
        let bucket = TokenBucket::new(1, Duration::from_nanos(distance)).burst(burst);
        let mut exact = Exact::of(&bucket);
        let (mut state, mut now) = (0, 1_u64 << 50);
        for (step, n) in requests {
            now = now.saturating_add_signed(step);
            let decision = bucket.check_at(Nanos::from_nanos(now), &mut state, n);
            prop_assert_eq!(decision.is_allowed(), exact.room(now, n) >= 0 || n == 0);
            if decision.is_allowed() && n > 0 {
                exact.take(now, n);
            }
        }
    }

    #[test]
    fn retry_after_is_the_first_nanosecond_that_passes(
        bucket in bucket(),
        now in 0..1_u64 << 60,
        spent in 0..u32::MAX,
        n in 1..u32::MAX,
    ) {
        let now = Nanos::from_nanos(now);
        let (spent, n) = (spent % bucket.capacity() + 1, n % bucket.capacity() + 1);
        let mut state = 0;
        prop_assert!(bucket.check_at(now, &mut state, spent).is_allowed());
        let decision = bucket.check_at(now, &mut state, n);
        match decision.retry_after() {
            None => prop_assert!(decision.is_allowed()),
            Some(wait) => {
                prop_assert!(wait > Duration::ZERO);
                let then = now.saturating_add(wait);
                let early = then.saturating_sub(Duration::from_nanos(1));
                prop_assert!(!bucket.peek_at(early, &state, n).is_allowed());
                // Some buckets refill after the last time that `Nanos` can hold.
                prop_assert!(then == Nanos::MAX || bucket.peek_at(then, &state, n).is_allowed());
            }
        }
    }

    #[test]
    fn remaining_and_reset_are_what_they_say(
        bucket in bucket(),
        now in 0..1_u64 << 60,
        spent in any::<u32>(),
    ) {
        let now = Nanos::from_nanos(now);
        let spent = spent % bucket.capacity() + 1;
        let mut state = 0;
        let decision = bucket.check_at(now, &mut state, spent);
        let left = decision.remaining();
        prop_assert_eq!(left, bucket.capacity() - spent);
        if left > 0 {
            prop_assert!(bucket.peek_at(now, &state, left).is_allowed());
        }
        if let Some(more) = left.checked_add(1) {
            prop_assert!(!bucket.peek_at(now, &state, more).is_allowed());
        }
        let full = now.saturating_add(decision.reset_after());
        prop_assert!(full == Nanos::MAX || bucket.is_idle_at(full, &state));
        prop_assert!(!bucket.is_idle_at(full.saturating_sub(Duration::from_nanos(1)), &state));
    }

    #[test]
    fn a_denial_and_a_cost_of_zero_leave_the_state(
        bucket in bucket(),
        state in any::<u64>(),
        now in any::<u64>(),
        n in any::<u32>(),
    ) {
        let mut after = state;
        let decision = bucket.check_at(Nanos::from_nanos(now), &mut after, n);
        if !decision.is_allowed() || n == 0 {
            prop_assert_eq!(after, state);
        }
        prop_assert!(decision.is_allowed() || n > 0);
        // No state causes an overflow.
        let _ = (decision.remaining(), decision.retry_after(), decision.reset_after());
    }
}

fn cases() -> u32 {
    crate::size(1_000, 50_000)
}

/// Polls every `step` and returns how many requests were allowed.
fn admitted(bucket: TokenBucket, step: Duration, during: Duration) -> u64 {
    let start = Nanos::from_secs(1_000_000);
    let (mut state, mut now, mut count) = (0, start, 0);
    while now.saturating_duration_since(start) <= during {
        while bucket.check_at(now, &mut state, 1).is_allowed() {
            count += 1;
        }
        now = now.saturating_add(step);
    }
    count
}

/// The crate ratelimit 2.0.0 rounds the refill at each poll. Polled every 100, 119, and 1000 µs, it
/// allowed only 36, 30, and 57 requests.
#[test]
fn polling_often_loses_no_tokens() {
    let once_a_minute = TokenBucket::per_minute(1);
    for micros in [60, 100, 119, 1000, 7777] {
        let count =
            admitted(once_a_minute, Duration::from_micros(micros), Duration::from_secs(3600));
        assert!((60..=61).contains(&count), "{count} admitted, polled every {micros} µs");
    }
}

#[test]
fn a_greedy_client_gets_the_burst_and_the_rate() {
    let bucket = TokenBucket::per_second(1_000).burst(50);
    let count = admitted(bucket, Duration::from_micros(500), Duration::from_secs(1_000));
    assert_eq!(count, 50 + 1_000_000);
}

/// Takes half a bucket as soon as it is available, for a day. The bucket is never full, so every
/// lost fraction shows.
#[test]
fn the_long_run_rate_is_never_above_and_below_by_less_than_a_billionth() {
    let rates = [1, 3, 7, 333, 999_983, 1_000_000, 3_000_000, 300_000_000, 700_000_000];
    for rate in rates.into_iter().chain([999_999_937, 1_000_000_000, 2_000_000_000, 3_999_999_979])
    {
        let half = (rate / 2).max(1);
        let bucket = TokenBucket::per_second(rate).burst(2 * half);
        let start = Nanos::from_secs(1_000_000);
        let end = start.saturating_add(Duration::from_secs(24 * 3600));
        let (mut state, mut now, mut taken) = (0, start, 0_u128);
        assert!(bucket.check_at(now, &mut state, 2 * half).is_allowed());
        while now < end {
            let wait =
                bucket.peek_at(now, &state, half).retry_after().expect("less than half is there");
            now = now.saturating_add(wait);
            assert!(bucket.check_at(now, &mut state, half).is_allowed());
            taken += u128::from(half);
        }
        let elapsed = now.saturating_duration_since(start).as_nanos();
        let (ideal, ours) = (elapsed * u128::from(rate), taken * 1_000_000_000);
        // Half a bucket can still be missing, and the last one can be a tick early.
        assert!(ours <= ideal + u128::from(rate) / 4, "{rate}/s: {ours} above {ideal}");
        assert!(
            ideal <= ours + ideal / 1_000_000_000 + u128::from(rate),
            "{rate}/s: {ours}, {ideal}"
        );
    }
}

/// governor 0.10.4 allows this in release builds, because a product wraps.
#[test]
fn a_cost_whose_product_overflows_exceeds_the_capacity() {
    let bucket = TokenBucket::per_hour(1).burst(2);
    for n in [3, 5_124_097, u32::MAX] {
        let decision = bucket.check_at(Nanos::from_secs(1), &mut 0, n);
        assert!(decision.exceeds_capacity() && !decision.is_allowed(), "{n}");
        assert_eq!(decision.retry_after(), None);
    }
}

/// governor 0.10.4 gives 121,186 tokens here.
#[test]
fn the_largest_burst_of_the_slowest_rate_is_all_there() {
    let bucket = TokenBucket::per_day(1).burst(u32::MAX);
    let mut state = 0;
    let now = Nanos::from_secs(60);
    assert!(bucket.check_at(now, &mut state, u32::MAX - 1).is_allowed());
    assert!(bucket.check_at(now, &mut state, 1).is_allowed());
    let refused = bucket.check_at(now, &mut state, 1);
    let wait = refused.retry_after().expect("it fits, later");
    let day = Duration::from_secs(24 * 3600);
    assert!(wait <= day && wait + Duration::from_millis(1) > day, "{wait:?}");
}

#[test]
fn time_stands_still_at_its_end_and_grants_nothing() {
    let bucket = TokenBucket::per_second(4).burst(2);
    let mut state = 0;
    for now in [u64::MAX - 1, u64::MAX] {
        assert!(bucket.check_at(Nanos::from_nanos(now), &mut state, 1).is_allowed());
    }
    assert!(!bucket.check_at(Nanos::MAX, &mut state, 1).is_allowed());
}

#[test]
fn invalid_configurations_are_rejected() {
    let second = Duration::from_secs(1);
    let refusals = [
        (TokenBucket::new(0, second), "invalid tokens 0: expected 1 or more"),
        (TokenBucket::per_second(1).burst(0), "invalid burst 0: expected 1 or more"),
        (TokenBucket::new(1, Duration::ZERO), "invalid period 0s: expected 1ns to 10000d"),
        (TokenBucket::new(1, Duration::MAX), "expected 1ns to 10000d"),
        (
            TokenBucket::new(5, Duration::from_nanos(1)),
            "invalid tokens 5: expected at most 4 per nanosecond",
        ),
    ];
    for (bucket, message) in refusals {
        let error = bucket.validate().expect_err(message);
        assert!(error.to_string().contains(message), "{error}");
        // Even without validation, the bucket denies everything and does not panic.
        assert!(!bucket.check_at(Nanos::from_secs(9), &mut 0, 1).is_allowed());
    }
}
