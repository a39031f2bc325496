//! Reservations whose key or limit changes before they are settled. `budget_model` has the rest.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use futures_util::FutureExt;
use voussoir_core::internal::Random;
use voussoir_ratelimit::observe::LimiterEvent;
use voussoir_ratelimit::{CalendarMonth, Key, Limit, ManualClock, RateLimiter, TokenBucket};

use crate::{manual, plan, retry_after};

const MINUTE: Duration = Duration::from_mins(1);

fn custom(limit: &str) -> Key<'static> {
    Key::new("ada").with_limit(limit.parse::<Limit>().unwrap())
}

#[test]
fn a_late_settlement_lets_nothing_extra_through() {
    for limit in
        ["fixed 100/min", "fixed 100/min anchored", "sliding 100/min", "log 100/min", "100/min"]
    {
        let (limiter, clock) = manual(limit);
        let reservation = limiter.reserve("ada", 30).unwrap();
        clock.advance(2 * MINUTE);
        assert!(limiter.check_n("ada", 100).is_allowed());

        reservation.settle(0);
        assert!(!limiter.check("ada").is_allowed(), "{limit}");
    }
}

#[test]
fn a_refund_first_cancels_what_force_consume_took_too_much() {
    let (limiter, clock) = manual("fixed 100/min");
    limiter.force_consume("ada", 250);
    limiter.refund("ada", 30);
    assert!(!limiter.check("ada").is_allowed());

    clock.advance(MINUTE);
    assert_eq!(limiter.peek_n("ada", 0).remaining(), 100);
}

#[test]
fn the_largest_excesses_do_not_overflow() {
    for limit in ["fixed 9/month", "sliding 9/min", "log 9/min", "9/min"] {
        let (limiter, _) = manual(limit);
        let [first, second, third] = [1, 1, 1].map(|n| limiter.reserve("ada", n).unwrap());
        first.settle(u32::MAX);
        second.settle(u32::MAX);
        third.settle(0);
        assert!(!limiter.check("ada").is_allowed(), "{limit}");
    }
}

#[test]
fn only_a_limit_with_the_same_algorithm_and_period_is_refunded() {
    for (old, new, remaining) in [
        ("fixed 100/month", "fixed 200/month", 170),
        ("100/min", "200/min burst 150", 120),
        ("fixed 100/min", "fixed 200/31d", 120),
        ("fixed 100/month", "fixed 200/month day 2", 170),
        ("100/min", "200/day", 120),
    ] {
        let (limiter, _) = manual(old);
        let reservations = [Key::new("ada"), custom(old)].map(|key| limiter.reserve(&key, 70));
        limiter.reconfigure(plan("default", new)).unwrap();

        for (key, reservation) in [Key::new("ada"), custom(new)].into_iter().zip(reservations) {
            assert!(limiter.check_n(&key, 10).is_allowed());
            reservation.unwrap().settle(20);
            assert_eq!(limiter.peek_n(&key, 0).remaining(), remaining, "{old} to {new}, {key:?}");
        }
    }
}

#[test]
fn a_plan_that_counted_nothing_gives_nothing_back() {
    let (limiter, _) = manual("unlimited");
    let reservation = limiter.reserve("ada", 70).unwrap();
    limiter.reconfigure(CalendarMonth::new(100)).unwrap();
    assert!(limiter.check_n("ada", 100).is_allowed());

    reservation.settle(0);
    assert!(!limiter.check("ada").is_allowed());
}

#[test]
fn a_reservation_stays_with_the_plan_that_was_charged() {
    let (limiter, _) = manual("fixed 100/month");
    let pro = Key::new("ada").with_plan("pro");
    let reservation = limiter.reserve(&pro, 70).unwrap();

    let plans = RateLimiter::builder(CalendarMonth::new(100)).plan(plan("pro", "fixed 500/month"));
    limiter.reconfigure(plans).unwrap();
    assert!(limiter.check_n(&pro, 100).is_allowed());
    reservation.settle(20);

    assert_eq!(limiter.peek_n("ada", 0).remaining(), 80);
    assert_eq!(limiter.peek_n(&pro, 0).remaining(), 400);
}

#[test]
fn an_excess_is_stored_even_if_the_limiter_has_filled_up() {
    for limit in [None, Some(Limit::from(TokenBucket::per_minute(10)))] {
        let key = |id| limit.map_or(Key::new(id), |limit| Key::new(id).with_limit(limit));
        let clock = ManualClock::new();
        let builder = RateLimiter::builder(TokenBucket::per_minute(10)).max_keys(1);
        let limiter = builder.clock(&clock).build().unwrap();

        let reservation = limiter.reserve(&key("ada"), 1).unwrap();
        clock.advance(MINUTE);
        assert!(limiter.check(&key("bob")).is_allowed());
        reservation.settle(8);
        assert_eq!((limiter.peek_n(&key("ada"), 0).remaining(), limiter.len()), (3, 1));
    }
}

#[test]
fn unused_tokens_go_to_a_waiting_caller_at_once() {
    let (limiter, _) = manual("fixed 10/month");
    let reservation = limiter.reserve("ada", 10).unwrap();
    let mut waiting = pin!(limiter.until_ready_within("ada", 5, Duration::MAX));
    assert_eq!(waiting.as_mut().now_or_never(), None);

    reservation.settle(5);
    assert_eq!(waiting.now_or_never(), Some(Ok(())));
}

#[test]
fn observers_see_each_reservation_as_one_decision() {
    let events = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&events);
    let observer = move |_: &LimiterEvent<'_>| _ = counter.fetch_add(1, Relaxed);
    let limiter = RateLimiter::builder(TokenBucket::per_day(10)).observer(observer);
    let limiter = limiter.build().unwrap();

    limiter.reserve("ada", 5).unwrap().settle(8);
    assert!(limiter.reserve("ada", 5).is_err());
    assert_eq!(events.load(Relaxed), 2);
}

/// The log is long enough to keep the entries of canceled reservations for a while.
#[test]
fn canceled_reservations_leave_no_trace_in_a_long_log() {
    for seed in 0..20 {
        let mut random = Random::seeded(seed);
        let mut below = |end: usize| random.next_u64() as usize % end;
        let (limiter, clock) = manual("log 1000/h");
        let mut charges = Vec::new();
        let mut open = Vec::new();
        for _ in 0..300 {
            clock.advance(Duration::from_secs(below(2) as u64));
            open.push((charges.len(), limiter.reserve("ada", 3).unwrap()));
            charges.push((clock.now().as_duration() + 60 * MINUTE, 3));
        }

        while !open.is_empty() {
            let (index, reservation) = open.swap_remove(below(open.len()));
            charges[index].1 = [0, 0, 2][below(3)];
            reservation.settle(charges[index].1);

            let now = clock.now().as_duration();
            let counted = charges.iter().filter(|(_, cost)| *cost > 0);
            let waits: Vec<_> = counted.map(|(expiry, _)| expiry.saturating_sub(now)).collect();
            let left = 1_000 - charges.iter().map(|(_, cost)| cost).sum::<u32>();

            let denial = limiter.peek_n("ada", left + 1);
            assert_eq!(denial.remaining(), left, "seed {seed}");
            assert_eq!(retry_after(denial), waits.first().copied(), "seed {seed}");
            assert_eq!(Some(&denial.reset_after()), waits.last(), "seed {seed}");
        }
    }
}

#[test]
fn canceled_reservations_do_not_pile_up_in_a_log() {
    let (limiter, clock) = manual("log 10/h");
    let mut running = limiter.reserve("ada", 1).unwrap();
    let before = limiter.memory_bytes();

    for _ in 0..1_000 {
        clock.advance(Duration::from_secs(1));
        std::mem::replace(&mut running, limiter.reserve("ada", 1).unwrap()).settle(0);
    }
    assert_eq!(limiter.memory_bytes(), before);
}
