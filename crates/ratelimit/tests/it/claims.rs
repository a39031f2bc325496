//! Claims that hold for every algorithm and configuration: figures are exact, and nothing
//! overflows.

use std::time::Duration;

use proptest::prelude::*;
use voussoir_core::Nanos;
use voussoir_ratelimit::{
    Decision, FixedWindow, LeakyBucket, Limit, LimitAlgorithm, SlidingWindowCounter,
    SlidingWindowLog, TokenBucket,
};

const NANO: Duration = Duration::from_nanos(1);

/// Generates typical limits and periods, and extreme ones.
fn rate() -> impl Strategy<Value = (u32, Duration)> {
    let limit = prop_oneof![1..20_u32, 1..2_000_u32, any::<u32>()];
    let period = prop_oneof![
        Just(1_000_000_000_u64),
        Just(60_000_000_000),
        1..1_000_u64,
        1..1_000_000_000_000_u64,
        Just(86_400_000_000_000 * 365),
    ];
    (limit, period.prop_map(Duration::from_nanos))
}

/// Generates steps of time: most are short compared to the period, some are long, some go back.
fn step(period: Duration) -> impl Strategy<Value = i64> {
    let period = i64::try_from(period.as_nanos()).expect("a year at most");
    prop_oneof![
        3 => Just(0),
        4 => 0..period / 8 + 2,
        4 => 0..period + 2,
        2 => 0..period.saturating_mul(4),
        1 => -period..0,
    ]
}

#[derive(Clone, Debug)]
enum Op {
    Check(u32),
    Refund(u32),
    ForceConsume(u32),
}

/// A configuration, and the operations on it.
#[derive(Clone, Debug)]
struct Scenario {
    limit: u32,
    period: Duration,
    start: u64,
    ops: Vec<(i64, Op)>,
}

fn scenario() -> impl Strategy<Value = Scenario> {
    rate().prop_flat_map(|(limit, period)| {
        let cost = prop_oneof![
            4 => Just(1),
            4 => 0..=limit.saturating_mul(2),
            2 => 0..=limit / 3 + 1,
            1 => any::<u32>(),
        ];
        let op = (0..8_u8, cost).prop_map(|(kind, n)| match kind {
            0 => Op::Refund(n),
            1 => Op::ForceConsume(n),
            _ => Op::Check(n),
        });
        let ops = prop::collection::vec((step(period), op), 1..60);
        let start = prop_oneof![6 => 0..1_u64 << 59, 1 => Just(0)];
        (ops, start).prop_map(move |(ops, start)| Scenario { limit, period, start, ops })
    })
}

/// Runs the scenario and checks every answer.
fn claims_hold<A: LimitAlgorithm>(algorithm: A, scenario: &Scenario) -> Result<(), TestCaseError>
where
    A::State: PartialEq + std::fmt::Debug,
{
    if algorithm.validate().is_err() {
        return Ok(());
    }
    let mut state = A::State::default();
    let mut now = scenario.start;
    for (step, op) in &scenario.ops {
        now = now.saturating_add_signed(*step);
        let at = Nanos::from_nanos(now);
        match *op {
            Op::Refund(n) => algorithm.refund_at(at, &mut state, n),
            Op::ForceConsume(n) => algorithm.force_consume_at(at, &mut state, n),
            Op::Check(n) => check(&algorithm, &mut state, at, n)?,
        }
        let left = algorithm.peek_at(at, &state, 0);
        remaining_is_honest(&algorithm, &state, at, left)?;
        reset_is_honest(&algorithm, &state, at, left)?;
    }
    Ok(())
}

fn check<A: LimitAlgorithm>(
    algorithm: &A,
    state: &mut A::State,
    at: Nanos,
    n: u32,
) -> Result<(), TestCaseError>
where
    A::State: PartialEq + std::fmt::Debug,
{
    let before = state.clone();
    let had = algorithm.peek_at(at, state, 0).remaining();
    let foreseen = algorithm.peek_at(at, state, n);
    let decision = algorithm.check_at(at, state, n);
    prop_assert_eq!(foreseen.is_allowed(), decision.is_allowed());
    prop_assert_eq!(foreseen.remaining(), decision.remaining());
    prop_assert_eq!(decision.is_allowed(), n <= had);
    prop_assert_eq!(decision.exceeds_capacity(), n > decision.limit());
    prop_assert_eq!(decision.cost(), n);
    if decision.is_allowed() {
        prop_assert_eq!(decision.retry_after(), None);
        prop_assert_eq!(decision.remaining(), had - n);
        if n == 0 {
            prop_assert_eq!(&*state, &before, "a cost of 0 changes nothing");
        }
        let mut undone = state.clone();
        algorithm.refund_at(at, &mut undone, n);
        prop_assert_eq!(algorithm.peek_at(at, &undone, 0).remaining(), had, "a refund undoes it");
    } else {
        prop_assert_eq!(&*state, &before, "a refusal changes nothing");
        prop_assert_eq!(decision.retry_after().is_none(), decision.exceeds_capacity());
        if let Some(wait) = decision.retry_after() {
            prop_assert!(wait > Duration::ZERO);
            let then = at.saturating_add(wait);
            prop_assert!(!algorithm.peek_at(then.saturating_sub(NANO), state, n).is_allowed());
            prop_assert!(then == Nanos::MAX || algorithm.peek_at(then, state, n).is_allowed());
        }
    }
    Ok(())
}

fn remaining_is_honest<A: LimitAlgorithm>(
    algorithm: &A,
    state: &A::State,
    at: Nanos,
    left: Decision,
) -> Result<(), TestCaseError> {
    prop_assert!(algorithm.peek_at(at, state, left.remaining()).is_allowed());
    if let Some(more) = left.remaining().checked_add(1) {
        prop_assert!(!algorithm.peek_at(at, state, more).is_allowed());
    }
    Ok(())
}

fn reset_is_honest<A: LimitAlgorithm>(
    algorithm: &A,
    state: &A::State,
    at: Nanos,
    left: Decision,
) -> Result<(), TestCaseError> {
    let reset = at.saturating_add(left.reset_after());
    prop_assert!(reset == Nanos::MAX || algorithm.is_idle_at(reset, state));
    if left.reset_after() > Duration::ZERO {
        prop_assert!(!algorithm.is_idle_at(reset.saturating_sub(NANO), state));
    }
    // An idle state decides like that of a new key.
    if algorithm.is_idle_at(at, state) {
        prop_assert_eq!(left.remaining(), left.limit());
    }
    Ok(())
}

/// Checks that no state and no time causes an overflow.
fn extremes_are_survived<A: LimitAlgorithm>(algorithm: A, limit: u32) {
    for start in [0, 1, u64::MAX / 2, u64::MAX - 1, u64::MAX] {
        let mut state = A::State::default();
        for now in [start, u64::MAX, 0, start] {
            for n in [0, 1, limit, limit.saturating_add(1), u32::MAX] {
                let at = Nanos::from_nanos(now);
                let decision = algorithm.check_at(at, &mut state, n);
                let _ = (decision.remaining(), decision.retry_after(), decision.reset_after());
                let _ = decision.delay();
                let _ = algorithm.is_idle_at(at, &state);
                algorithm.force_consume_at(at, &mut state, n);
                algorithm.refund_at(at, &mut state, n / 2);
                let mut recovered = state.clone();
                algorithm.recover_clock_at(at, &mut recovered);
                // After a recovery, nobody waits longer than the limit needs to return from the
                // deepest debt.
                let wait = algorithm.peek_at(at, &recovered, 1).retry_after().unwrap_or_default();
                let mut deepest = algorithm.exhausted_at(at);
                algorithm.force_consume_at(at, &mut deepest, u32::MAX);
                let most = algorithm.peek_at(at, &deepest, 1).reset_after();
                assert!(wait <= most, "{wait:?} {most:?}");
            }
        }
    }
}

macro_rules! claims {
    ($($name:ident: $make:expr;)*) => {$(
        mod $name {
            use super::*;

            fn algorithm(limit: u32, period: Duration) -> impl LimitAlgorithm<State: PartialEq + std::fmt::Debug> {
                let make: fn(u32, Duration) -> _ = $make;
                make(limit, period)
            }

            proptest! {
                #![proptest_config(ProptestConfig::with_cases(super::cases()))]

                #[test]
                fn answers_are_honest(scenario in scenario()) {
                    claims_hold(algorithm(scenario.limit, scenario.period), &scenario)?;
                }

                #[test]
                fn nothing_overflows((limit, period) in rate()) {
                    // This includes configurations that `validate` rejects.
                    extremes_are_survived(algorithm(limit, period), limit);
                }
            }
        }
    )*};
}

fn cases() -> u32 {
    crate::size(500, 20_000)
}

claims! {
    token_bucket: TokenBucket::new;
    token_bucket_with_burst: |limit, period| TokenBucket::new(7, period).burst(limit);
    leaky_meter: |limit, period| LeakyBucket::new(limit, period).burst(9);
    leaky_queue: |limit, period| LeakyBucket::new(limit, period).queue(4);
    fixed_window: FixedWindow::new;
    fixed_window_moved: |limit, period| FixedWindow::new(limit, period).starting_at(Nanos::from_nanos(12_345));
    fixed_window_anchored: |limit, period| FixedWindow::new(limit, period).anchored();
    fixed_window_with_burst: |limit: u32, period| FixedWindow::new(limit / 3 + 1, period).burst(limit);
    sliding_window_counter: SlidingWindowCounter::new;
    sliding_window_log: SlidingWindowLog::new;
    limit_of_one_word: |limit, period| Limit::from(TokenBucket::new(limit, period).debt(3));
    limit_of_more: |limit, period| Limit::from(SlidingWindowLog::new(limit, period));
}
