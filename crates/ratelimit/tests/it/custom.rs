//! Custom limits, which the caller passes with each check.

use std::collections::HashSet;
use std::time::Duration;

use proptest::prelude::*;
use test_support::{cases, size};
use voussoir_core::{ManualClock, Nanos};
use voussoir_ratelimit::{Key, Limit, RateLimiter, TokenBucket};

use crate::custom_model::{CustomModel, Workload};
use crate::{manual, retry_after};

/// Templates for token bucket and window limits. The function `ada` replaces `N` with the number of
/// tokens per hour or per day.
const FORMS: [&str; 8] = [
    "N/h",
    "N/day",
    "fixed N/h",
    "fixed N/day start 7h",
    "fixed N/h anchored",
    "sliding N/h",
    "log N/h",
    "log N/day",
];

fn ada(form: &str, count: u32) -> Key<'static> {
    let limit: Limit = form.replace('N', &count.to_string()).parse().unwrap();
    Key::new("ada").with_limit(limit)
}

#[test]
fn a_limiter_with_10_000_distinct_per_key_limits_matches_the_reference_model() {
    let keys = size(20_000, 100_000);
    let mut workload = Workload::new(keys);
    let mut models = vec![CustomModel::default(); keys];
    let mut seen = HashSet::new();
    let mut denied = 0;

    let clock = ManualClock::new();
    clock.set(Nanos::from_secs(1_800_000_000));
    let limiter =
        RateLimiter::builder(Limit::Blocked).max_keys(keys).clock(&clock).build().unwrap();

    for _ in 0..Workload::ROUNDS {
        for (key, model) in models.iter_mut().enumerate() {
            if key % Workload::BATCH == 0 {
                clock.advance(workload.pause());
            }
            let (limit, cost) = workload.request(key);
            let key = Key::new(&key).with_limit(limit);

            let foreseen = limiter.peek_n(&key, cost);
            let decision = limiter.check_n(&key, cost);
            assert_eq!(foreseen, decision, "{limit}");
            model.compare(clock.now().as_duration(), limit, decision, Duration::ZERO);

            seen.insert(limit);
            denied += usize::from(retry_after(decision).is_some());
        }
    }

    println!("{} limits, {denied} denials, {} bytes", seen.len(), limiter.memory_bytes());
    assert_eq!(workload.limits.iter().collect::<HashSet<_>>().len(), 10_000);
    assert!(seen.len() >= size(9_950, 10_000) && denied > keys / 4);
    assert!(limiter.memory_bytes() < 200 * keys);
}

#[test]
fn used_tokens_still_count_after_a_limit_is_lowered_or_raised() {
    for old in FORMS {
        for new in FORMS {
            let (limiter, _) = manual("blocked");
            assert!(limiter.check_n(&ada(old, 5), 5).is_allowed());

            assert!(!limiter.check(&ada(new, 3)).is_allowed(), "{old} to {new}");
            assert!(!limiter.check(&ada(old, 5)).is_allowed(), "{old} to {new} and back");
            assert_eq!(limiter.check(&ada(new, 8)).remaining(), 2, "{old} to {new}");
        }
    }
}

#[test]
fn a_lower_limit_does_not_prolong_a_lockout_and_a_higher_limit_shortens_the_lockout() {
    for old in ["N/day", "fixed N/day", "log N/day"] {
        let (limiter, clock) = manual("blocked");
        assert!(limiter.check_n(&ada(old, 1_000), 1_000).is_allowed());
        let wait = retry_after(limiter.check(&ada("N/day", 1))).unwrap();
        assert_eq!(wait, Duration::from_hours(24), "{old}");

        // The key has used 1,000 tokens, and the new limit holds 100. So 901 tokens must refill, at
        // 100 per second, before a request fits.
        let upgraded = ada("N/s", 100);
        let wait = retry_after(limiter.check(&upgraded)).unwrap();
        assert_eq!(wait, Duration::from_millis(9_010), "{old}");
        clock.advance(wait);
        assert!(limiter.check(&upgraded).is_allowed(), "{old}");
    }
}

#[test]
fn peeking_or_refunding_with_another_limit_does_not_change_a_keys_limit() {
    let (limiter, clock) = manual("blocked");
    let fast = ada("N/s", 100);
    assert!(limiter.check_n(&ada("N/day", 5), 5).is_allowed());

    let _ = limiter.peek(&fast);
    let _ = limiter.check_n(&fast, 0);
    let _ = limiter.check_n(&fast, 101);
    limiter.refund(&fast, 1);
    assert!(limiter.check(&ada("unlimited", 0)).is_allowed());
    assert!(!limiter.check(&ada("blocked", 0)).is_allowed());

    clock.advance(Duration::from_mins(1));
    assert_eq!(limiter.peek_n(&ada("N/day", 5), 0).remaining(), 1);
}

#[test]
fn a_token_debt_survives_a_switch_to_a_limit_that_allows_no_debt() {
    let (limiter, _) = manual("blocked");
    limiter.force_consume(&ada("N/s debt 20", 10), 30);

    let wait = retry_after(limiter.check(&ada("N/s debt 0", 10)));
    assert_eq!(wait, Some(Duration::from_millis(2_100)));
    assert_eq!(limiter.check(&ada("log N/s", 40)).remaining(), 9);
}

#[test]
fn a_flood_of_keys_does_not_reset_exhausted_keys_or_exceed_max_keys() {
    let clock = ManualClock::new();
    let limiter = RateLimiter::builder(Limit::Blocked).max_keys(500).clock(&clock).build().unwrap();
    let slow = TokenBucket::per_day(2);
    assert!(limiter.check_n(&Key::new("ada").with_limit(slow), 2).is_allowed());
    for key in 1..500 {
        assert!(limiter.check(&Key::new(&key).with_limit(slow)).is_allowed());
    }

    // Flood the limiter with keys that each use half of a large limit. The key `bob` uses far fewer
    // tokens but exhausts its small limit, so the limiter must not evict `bob` to make room for the
    // flood.
    let mut allowed_for_bob = 0;
    for key in 1_000..20_000 {
        clock.advance(Duration::from_millis(10));
        let limit =
            if key % 2 == 0 { TokenBucket::per_second(key) } else { TokenBucket::per_day(key) };
        let _ = limiter.check_n(&Key::new(&key).with_limit(limit), key / 2);
        allowed_for_bob += u32::from(limiter.check(&Key::new("bob").with_limit(slow)).is_allowed());
    }

    assert_eq!(allowed_for_bob, 2);
    assert!(!limiter.check(&Key::new("ada").with_limit(slow)).is_allowed());
    assert!(limiter.len() <= 500);
    assert!(limiter.memory_bytes() < 400_000, "{}", limiter.memory_bytes());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases(300, 30_000)))]

    #[test]
    fn switching_limits_while_no_time_passes_grants_no_extra_tokens(
        steps in
            prop::collection::vec((prop::sample::select(&FORMS[..]), 1..30_u32, 1..9_u32), 1..60),
    ) {
        let (limiter, clock) = manual("blocked");
        clock.set(Nanos::from_secs(1_800_000_123));
        let mut taken = 0;

        for (form, count, cost) in steps {
            let is_allowed = limiter.check_n(&ada(form, count), cost).is_allowed();
            prop_assert_eq!(is_allowed, taken + cost <= count);
            taken += if is_allowed { cost } else { 0 };
        }
    }

    /// The test leaves out fixed windows that reset at set times, because they return all tokens at
    /// the reset, even those that were taken just before it.
    #[test]
    fn switching_limits_allows_at_most_the_largest_burst_plus_the_highest_rate(
        limits in prop::collection::vec(
            (
                prop::sample::select(
                    &[
                        "N/s",
                        "N/s burst 2",
                        "N/7s burst 60",
                        "log N/s",
                        "log N/3s",
                        "sliding N/2s",
                        "fixed N/s anchored",
                    ][..],
                ),
                1..30_u32,
            ),
            2..4,
        ),
        steps in prop::collection::vec((0..4_usize, 0..700_u64), 1..100),
    ) {
        let keys: Vec<_> = limits.iter().map(|&(form, count)| ada(form, count)).collect();
        let limits = || keys.iter().filter_map(Key::limit);
        let burst = limits().map(|limit| limit.capacity()).max().unwrap();
        let per_second = |(count, period): (u32, Duration)| f64::from(count) / period.as_secs_f64();
        let rate = limits().map(|limit| per_second(limit.rate())).fold(0.0, f64::max);

        let (limiter, clock) = manual("blocked");
        let mut taken = 0;
        for (choice, millis) in steps {
            clock.advance(Duration::from_millis(millis));
            while limiter.check(&keys[choice % keys.len()]).is_allowed() {
                taken += 1;
            }
            let most = f64::from(burst) + rate * clock.now().as_duration().as_secs_f64();
            prop_assert!(f64::from(taken) <= most + 1e-6, "{taken} of {most}");
        }
    }
}

#[test]
fn a_denied_request_with_a_new_limit_can_shorten_but_not_lengthen_the_wait() {
    for (new, seconds) in [
        ("100/day burst N", 3_600),
        ("1/min burst N", 3_600),
        ("2/min burst N", 30),
        ("log N/min", 60),
    ] {
        let (limiter, _) = manual("blocked");
        assert!(limiter.check_n(&ada("fixed N/h", 60), 60).is_allowed());

        let wait = retry_after(limiter.check(&ada(new, 60)));
        assert_eq!(wait, Some(Duration::from_secs(seconds)), "{new}");
    }
}
