//! Retry budgets: outages, threads, and a comparison with simple models.

#![allow(clippy::float_cmp, reason = "tokens are exact to the thousandth")]

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use proptest::prelude::*;
use voussoir_breaker::{ErrorClass, Nanos, RetryBudget};

use crate::common::sized;

const T0: Nanos = Nanos::from_secs(1_000);

fn millis(millis: u64) -> Nanos {
    T0.saturating_add(Duration::from_millis(millis))
}

fn withdraw(budget: &RetryBudget, now: Nanos) -> bool {
    budget.try_withdraw_at(now, ErrorClass::Transient)
}

fn ratio(ratio: f64, per_second: u32, ttl: u64) -> RetryBudget {
    let builder = RetryBudget::ratio(ratio).per_second(f64::from(per_second));
    builder.ttl(Duration::from_secs(ttl)).build().expect("valid")
}

/// [40]
#[test]
fn tokens_of_a_ratio_expire() {
    let budget = ratio(1.0, 0, 1);
    assert!(!withdraw(&budget, T0), "no calls");
    budget.call_at(T0);
    assert!(!withdraw(&budget, millis(3_000)), "expired");

    let budget = ratio(0.5, 0, 1);
    budget.call_at(T0);
    budget.call_at(T0);
    assert!(withdraw(&budget, millis(901)));
    assert!(!withdraw(&budget, millis(901)));

    let budget = ratio(1.0, 5, 1);
    assert!((0..5).all(|_| withdraw(&budget, T0)));
    assert!(!withdraw(&budget, T0));
}

/// tower#857 rounds 0.6 to one retry per call, and 0.3 to one retry per three calls.
#[test]
fn ratios_are_exact() {
    for share in [0.3, 0.6, 0.7, 0.9, 0.001, 1.5] {
        let budget = ratio(share, 0, 10);
        let mut retries = 0;
        for call in 1..=10_000_u32 {
            budget.call_at(T0);
            while withdraw(&budget, T0) {
                retries += 1;
            }
            let allowed = (f64::from(call) * share + 1e-6).floor();
            assert_eq!(f64::from(retries), allowed, "{share} after {call} calls");
        }
    }
}

/// Makes a call that fails, with up to four attempts in each layer. Returns how many reach the
/// callee.
fn outage(layers: &[RetryBudget], now: Nanos) -> u64 {
    let Some((budget, below)) = layers.split_first() else { return 1 };
    budget.call_at(now);
    let mut attempts = outage(below, now);
    for _ in 1..4 {
        if !withdraw(budget, now) {
            break;
        }
        attempts += outage(below, now);
    }
    attempts
}

#[test]
fn an_outage_sees_few_more_attempts_than_calls() {
    for (layers, least, most) in [
        (vec![ratio(0.2, 0, 10)], 11_990, 12_000),
        (vec![ratio(0.2, 10, 10)], 12_000, 12_200),
        (vec![ratio(0.1, 0, 10)], 10_990, 11_000),
        (vec![ratio(0.1, 0, 10), ratio(0.1, 0, 10), ratio(0.1, 0, 10)], 13_000, 13_310),
    ] {
        let attempts: u64 = (0..10_000).map(|index| outage(&layers, millis(index))).sum();
        assert!((least..=most).contains(&attempts), "{attempts}, expected {least} to {most}");
    }
}

#[test]
fn a_used_up_budget_is_full_again_after_its_ttl() {
    let budget = ratio(0.1, 10, 10);
    assert_eq!((0..1_000).filter(|_| withdraw(&budget, T0)).count(), 100);
    assert_eq!(budget.tokens_at(millis(5_000)), 50.0);
    assert_eq!(budget.tokens_at(millis(10_000)), 100.0);
    assert_eq!(budget.tokens_at(millis(99_000)), 100.0);
}

/// If withdrawals expired like deposits, retries would stop for the `ttl` and then come all at
/// once.
#[test]
fn retries_come_evenly_in_a_long_outage() {
    let budget = ratio(0.2, 0, 10);
    let mut retries = [0; 60];
    for call in 0..60_000_u64 {
        budget.call_at(millis(call));
        if call >= 15_000 && withdraw(&budget, millis(call)) {
            retries[call as usize / 1_000] += 1;
        }
    }
    // The tokens of the last ten seconds are used up in three.
    let first: i32 = retries[15..18].iter().sum();
    assert!((2_300..=2_700).contains(&first), "{first}");
    assert!(retries[18..].iter().all(|second| (195..=205).contains(second)), "{retries:?}");
}

/// [40], [41]
#[test]
fn a_bucket_charges_by_class_and_returns_tokens() {
    let refused = ErrorClass::Refused { retry_after: None };
    for (class, retries) in
        [(ErrorClass::Transient, 35), (ErrorClass::TimedOut, 35), (refused, 100)]
    {
        let budget = RetryBudget::aws().build().expect("valid");
        let spent = (0..1_000).take_while(|_| budget.try_withdraw_at(T0, class)).count();
        assert_eq!(spent, retries, "{class:?}");
    }
    let budget = RetryBudget::bucket(500).cost(5).timeout_cost(10).build().expect("valid");
    assert!(budget.try_withdraw_at(T0, ErrorClass::TimedOut));
    assert_eq!(budget.tokens_at(T0), 490.0);
    budget.success_at(T0, Some(ErrorClass::TimedOut));
    budget.success_at(T0, None);
    assert_eq!(budget.tokens_at(T0), 500.0, "never above the capacity");
    assert!(withdraw(&budget, T0));
    budget.success_at(T0, None);
    assert_eq!(budget.tokens_at(T0), 496.0);
}

/// [41]
#[test]
fn time_refills_a_bucket() {
    let budget = RetryBudget::bucket(10).cost(5).per_second(0.5).build().expect("valid");
    assert!(withdraw(&budget, T0) && withdraw(&budget, T0) && !withdraw(&budget, T0));
    assert!(!withdraw(&budget, millis(9_998)));
    assert!(withdraw(&budget, millis(10_000)));
    assert_eq!(budget.tokens_at(millis(3_600_000)), 10.0);
}

/// Each refill was rounded down, so that 1.5 tokens per second became 1.0 when they were needed
/// every millisecond.
#[test]
fn frequent_withdrawals_do_not_slow_down_the_refill() {
    for (rate, every) in
        [(1.5, 1), (1.999, 1), (0.5, 1), (2.0, 1), (10.9, 1), (1.5, 7), (1.999, 1_000), (0.001, 3)]
    {
        let budget = RetryBudget::bucket(10_000).per_second(rate).per_success(0.0).build();
        let budget = budget.expect("valid");
        while withdraw(&budget, T0) {}
        let times = (0..=1_000_000).step_by(every);
        let expected = (rate * 1_000.0).min(times.clone().count() as f64);
        let retries = times.filter(|&time| withdraw(&budget, millis(time))).count();
        assert!((retries as f64 - expected).abs() <= 2.0, "{rate}/s every {every} ms: {retries}");
    }
}

#[test]
fn a_clock_that_is_set_back_grants_no_token_twice_and_locks_no_budget() {
    let ahead = T0.saturating_add(Duration::from_secs(365 * 24 * 3600));
    let budget = ratio(1.0, 10, 1);
    (0..10).for_each(|_| assert!(withdraw(&budget, ahead)));
    for now in [ahead, T0, Nanos::ZERO] {
        assert!(!withdraw(&budget, now));
    }
    assert!(withdraw(&budget, Nanos::from_secs(1)));

    let budget = RetryBudget::bucket(10).cost(10).per_second(10.0).build().expect("valid");
    assert!(withdraw(&budget, ahead));
    assert!(!withdraw(&budget, T0));
    assert!(withdraw(&budget, millis(1_000)));
    for now in [Nanos::ZERO, Nanos::MAX, T0, Nanos::ZERO, Nanos::MAX] {
        budget.call_at(now);
        budget.success_at(now, None);
        let _ = withdraw(&budget, now);
    }
}

#[test]
fn invalid_options_are_refused() {
    for wrong in [f64::NAN, -0.1, 1_000.5, f64::INFINITY] {
        assert_eq!(RetryBudget::ratio(wrong).build().unwrap_err().option(), "ratio");
        assert!(RetryBudget::bucket(1).per_second(wrong).build().is_err());
    }
    assert!(RetryBudget::ratio(0.1).ttl(Duration::ZERO).build().is_err());
    assert!(RetryBudget::ratio(0.1).ttl(Duration::MAX).build().is_err());
    assert!(RetryBudget::ratio(0.1).cost(2).build().is_err());
    assert!(RetryBudget::bucket(0).build().is_err());
    assert!(RetryBudget::bucket(u32::MAX).build().is_err());
}

#[test]
fn threads_spend_no_token_twice() {
    let calls = sized(20_000, 500_000) as u64;
    for (share, reserve) in [(0.2, 0), (0.7, 5)] {
        let (budget, retries) = (ratio(share, reserve, 10), AtomicU64::new(0));
        thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    for _ in 0..calls {
                        budget.call_at(T0);
                        while withdraw(&budget, T0) {
                            retries.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                });
            }
        });
        let allowed = (8 * calls) as f64 * share + f64::from(reserve * 10);
        assert_eq!(retries.load(Ordering::Relaxed) as f64, (allowed + 1e-6).floor());
    }
}

/// One thread moves the time, so that slots expire meanwhile.
#[test]
fn threads_spend_no_token_twice_while_time_passes() {
    let calls = sized(20_000, 500_000) as u64;
    let (share, reserve, ttl) = (0.25, 3, 2);
    let (budget, retries, clock) =
        (ratio(share, reserve, ttl), AtomicU64::new(0), AtomicU64::new(0));
    thread::scope(|scope| {
        for thread in 0..8 {
            let (budget, retries, clock) = (&budget, &retries, &clock);
            scope.spawn(move || {
                for _ in 0..calls {
                    let moves = u64::from(thread == 0);
                    let now = millis(clock.fetch_add(moves, Ordering::Relaxed) / 10);
                    budget.call_at(now);
                    while withdraw(budget, now) {
                        retries.fetch_add(1, Ordering::Relaxed);
                    }
                }
            });
        }
    });
    let seconds = clock.load(Ordering::Relaxed) as f64 / 10_000.0;
    let allowed = (8 * calls) as f64 * share + f64::from(reserve) * (seconds + ttl as f64);
    assert!(retries.load(Ordering::Relaxed) as f64 <= allowed);
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Call,
    Retry,
    Wait(u64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        4 => Just(Step::Call),
        4 => Just(Step::Retry),
        1 => (0_u64..400).prop_map(Step::Wait),
        1 => (0_u64..4_000).prop_map(Step::Wait),
    ];
    proptest::collection::vec(step, 0..400)
}

proptest! {
    /// Compares a ratio with a list of tokens by slot, and a reserve that grows with time.
    #[test]
    fn a_ratio_behaves_like_the_model(
        steps in steps(),
        thousandths in 0_u64..2_000,
        per_second in prop_oneof![Just(0_u32), Just(1), Just(5), Just(10)],
        start in 0_u64..100_000,
    ) {
        let budget = ratio(thousandths as f64 / 1e3, per_second, 2);
        let (mut now, mut tokens) = (start, Vec::<(u64, u64)>::new());
        let full = u64::from(per_second) * 2_000;
        let mut reserve = full;
        for step in steps {
            let slot = now / 125;
            tokens.retain(|&(at, _)| at + 16 > slot);
            let sum: u64 = tokens.iter().map(|token| token.1).sum();
            let at = Nanos::from_millis(now);
            prop_assert_eq!(budget.tokens_at(at), (sum + reserve) as f64 / 1e3);
            match step {
                Step::Call => {
                    budget.call_at(at);
                    tokens.push((slot, thousandths));
                }
                Step::Retry => {
                    prop_assert_eq!(withdraw(&budget, at), sum >= 1_000 || reserve >= 1_000);
                    let mut left = 1_000;
                    if sum >= 1_000 {
                        for (_, amount) in &mut tokens {
                            let taken = left.min(*amount);
                            *amount -= taken;
                            left -= taken;
                        }
                    } else if reserve >= 1_000 {
                        reserve -= 1_000;
                    }
                }
                Step::Wait(millis) => {
                    now += millis;
                    reserve = (reserve + millis * u64::from(per_second)).min(full);
                }
            }
        }
    }

    /// Compares a bucket with a number.
    #[test]
    fn a_bucket_behaves_like_the_model(
        steps in proptest::collection::vec((0..3, 0_u64..5), 0..300),
        capacity in 1_u32..200,
        cost in 0_u32..20,
        per_second in 0_u32..2_000,
    ) {
        let builder = RetryBudget::bucket(capacity).cost(cost);
        let budget = builder.per_second(f64::from(per_second) / 1e3).build().expect("valid");
        let (capacity, cost) = (u64::from(capacity) * 1_000, u64::from(cost) * 1_000);
        let (mut now, mut tokens, mut retried) = (1_000_000_u64, capacity, None);
        for (step, seconds) in steps {
            let at = Nanos::from_millis(now);
            prop_assert_eq!(budget.tokens_at(at), tokens as f64 / 1e3);
            match step {
                0 => {
                    let paid = withdraw(&budget, at);
                    prop_assert_eq!(paid, tokens >= cost);
                    tokens -= if paid { cost } else { 0 };
                    retried = paid.then_some(ErrorClass::Transient);
                }
                1 => {
                    let income = if retried.is_some() { cost } else { 1_000 };
                    budget.success_at(at, retried.take());
                    tokens = (tokens + income).min(capacity);
                }
                _ => {
                    now += seconds * 1_000;
                    tokens = (tokens + seconds * u64::from(per_second)).min(capacity);
                }
            }
        }
    }
}
