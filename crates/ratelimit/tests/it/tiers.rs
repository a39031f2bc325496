//! Limits that differ by key, with `Tiers`.

use std::time::Duration;

use voussoir_core::ManualClock;
use voussoir_ratelimit::{
    AllOf, KeyedLimiter, Limit, ReconfigureMode, TierError, Tiers, TokenBucket,
};

type Plans = KeyedLimiter<u64, Tiers<TokenBucket, 3>, std::hash::RandomState, ManualClock>;

fn plans(max_keys: usize) -> Plans {
    let tiers = [10, 100, 1_000].map(TokenBucket::per_hour);
    let builder = KeyedLimiter::<u64>::builder(Tiers::new(tiers)).max_keys(max_keys);
    builder.clock(ManualClock::new()).build().expect("valid")
}

#[test]
fn a_key_is_limited_by_its_own_tier() {
    let limiter = plans(10);
    for (key, tier, limit) in [(0, 0, 10), (1, 1, 100), (2, 2, 1_000)] {
        limiter.set_tier(&key, tier, ReconfigureMode::KeepRemaining).expect("the tier exists");
        limiter.set_tier(&key, tier, ReconfigureMode::Reset).expect("the tier exists");
        assert_eq!((0..2_000).filter(|_| limiter.check(&key).is_allowed()).count(), limit);
        assert_eq!(limiter.check(&key).limit_index(), tier);
    }
}

#[test]
fn used_tokens_carry_over_and_back() {
    let limiter = plans(10);
    assert_eq!(limiter.check_n(&7, 4).remaining(), 6);
    limiter.set_tier(&7, 1, ReconfigureMode::KeepUsed).expect("the tier exists");
    assert_eq!(limiter.peek_n(&7, 0).remaining(), 96);
    limiter.set_tier(&7, 0, ReconfigureMode::KeepRemaining).expect("the tier exists");
    assert_eq!(limiter.peek_n(&7, 0).remaining(), 10);
}

#[test]
fn a_key_outside_tier_0_is_not_evicted() {
    let clock = ManualClock::new();
    let tiers = [10, 100, 1_000].map(TokenBucket::per_hour);
    let limiter = KeyedLimiter::<u64>::builder(Tiers::new(tiers)).max_keys(3).clock(clock.clone());
    let limiter = limiter.build().expect("valid");
    limiter.set_tier(&7, 2, ReconfigureMode::Reset).expect("the tier exists");
    clock.advance(Duration::from_secs(100 * 3600));
    for key in 100..1_000 {
        let _ = limiter.check(&key);
    }
    assert_eq!(limiter.peek_n(&7, 0).limit(), 1_000);
    limiter.set_tier(&7, 0, ReconfigureMode::Reset).expect("the tier exists");
    clock.advance(Duration::from_secs(2 * 3600));
    limiter.evict_idle(1_000);
    assert!(limiter.is_empty());
}

#[test]
fn an_unknown_tier_and_a_full_limiter_are_different_errors() {
    let limiter = plans(1);
    let error = limiter.set_tier(&1, 3, ReconfigureMode::Reset).unwrap_err();
    assert_eq!(error.to_string(), "invalid tier 3: expected 0 to 2");
    limiter.set_tier(&1, 1, ReconfigureMode::Reset).expect("there is room");
    let error = limiter.set_tier(&2, 1, ReconfigureMode::Reset).unwrap_err();
    assert!(matches!(error, TierError::Full { max_keys: 1 }));
}

#[test]
fn a_snapshot_keeps_the_tier_and_the_used_tokens() {
    let limiter = plans(10);
    limiter.set_tier(&1, 1, ReconfigureMode::Reset).expect("the tier exists");
    limiter.set_tier(&2, 2, ReconfigureMode::Reset).expect("the tier exists");
    let _ = limiter.check_n(&2, 400);
    let restored = plans(10);
    assert_eq!(restored.restore(limiter.snapshot()), 0);
    assert_eq!(restored.peek_n(&1, 0).remaining(), 100);
    assert_eq!(restored.peek_n(&2, 0).remaining(), 600);
}

#[test]
fn a_new_configuration_keeps_the_tiers() {
    let mut limiter = plans(10);
    limiter.set_tier(&1, 1, ReconfigureMode::Reset).expect("the tier exists");
    let _ = limiter.check_n(&1, 40);
    let tiers = Tiers::new([20, 200, 2_000].map(TokenBucket::per_hour));
    limiter.reconfigure(tiers, ReconfigureMode::KeepUsed).expect("valid");
    assert_eq!(limiter.peek_n(&1, 0).remaining(), 160);
}

#[test]
fn combined_limits_have_a_text_form() {
    let tiers = ["10/min", "leaky 5/s queue 9"].map(|text| text.parse::<Limit>().expect(text));
    assert_eq!(Tiers::new(tiers).to_string(), "10/min | leaky 5/s queue 9");
    assert_eq!(AllOf::new(tiers).to_string(), "10/min and leaky 5/s queue 9");
}
