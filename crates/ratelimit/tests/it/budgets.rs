//! What a paid budget needs from reservations: a fair `Retry-After`, `and`, and `raise_used`.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use voussoir_ratelimit::observe::LimiterEvent;
use voussoir_ratelimit::{CalendarMonth, Key, Limit, ManualClock, RateLimiter, TokenBucket};

use crate::{manual, plan, retry_after};

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_hours(24);
const JANUARY: Duration = Duration::from_hours(31 * 24);

fn custom(limit: &str) -> Key<'static> {
    Key::new("ada").with_limit(limit.parse::<Limit>().unwrap())
}

fn left(limiter: &RateLimiter, key: &Key<'_>) -> u32 {
    limiter.peek_n(key, 0).remaining()
}

fn wait(limiter: &RateLimiter, key: &Key<'_>, estimate: u32) -> Option<Duration> {
    limiter.reserve(key, estimate).unwrap_err().retry_after()
}

fn now(clock: &ManualClock) -> SystemTime {
    UNIX_EPOCH + clock.now().as_duration()
}

/// Returns a key under the plan, and one that brings the same limit with it.
fn both_keys(limit: &str) -> [Key<'static>; 2] {
    [Key::new("ada"), custom(limit)]
}

#[test]
fn an_estimate_of_0_does_not_pass_a_spent_budget() {
    for (limit, calls) in [("fixed 1000/month", 2), ("1000/day debt 0", 2), ("blocked", 0)] {
        for key in both_keys(limit) {
            let (limiter, _) = manual(limit);
            let served = (0..9).filter_map(|_| limiter.reserve(&key, 0).ok());
            assert_eq!(served.map(|call| call.settle(500)).count(), calls, "{limit}");
        }
    }
}

#[test]
fn a_denied_reservation_waits_briefly_while_calls_run() {
    for key in both_keys("fixed 100/month") {
        let (limiter, clock) = manual("fixed 100/month");
        let older = limiter.reserve(&key, 50).unwrap();
        clock.advance(20 * SECOND);
        let newer = limiter.reserve(&key, 50).unwrap();
        assert_eq!(wait(&limiter, &key, 1), Some(SECOND));
        assert_eq!(wait(&limiter, &key, 101), None);

        clock.advance(5 * SECOND);
        let rest_of_month = JANUARY.checked_sub(25 * SECOND);
        assert_eq!(wait(&limiter, &key, 1), Some(5 * SECOND));
        assert_eq!(retry_after(limiter.check(&key)), rest_of_month);

        newer.settle(50);
        assert_eq!(wait(&limiter, &key, 1), Some(25 * SECOND));
        drop(older);
        assert_eq!(wait(&limiter, &key, 1), rest_of_month);
    }
}

#[test]
fn only_calls_on_the_same_count_shorten_the_wait() {
    let (limiter, _) = manual("fixed 100/month");
    let plans = RateLimiter::builder(CalendarMonth::new(100)).plan(plan("b", "fixed 100/month"));
    limiter.reconfigure(plans).unwrap();
    let ada = Key::new("ada");
    let keys = [ada, ada.with_plan("b"), custom("fixed 100/month"), Key::new("bob")];

    for index in 0..keys.len() {
        let mut others = keys.to_vec();
        let spent = std::mem::replace(&mut others[index], custom("9/day"));
        limiter.force_consume(&spent, 100);
        let running: Vec<_> = others.iter().map(|key| limiter.reserve(key, 1).unwrap()).collect();
        assert_eq!(wait(&limiter, &spent, 1), Some(JANUARY), "{spent:?}");

        drop(running);
        limiter.remove(&spent);
    }
}

#[test]
fn a_limit_below_a_day_keeps_its_exact_wait() {
    let (limiter, _) = manual("fixed 100/h");
    let _running = limiter.reserve("ada", 100).unwrap();
    assert_eq!(wait(&limiter, &Key::new("ada"), 1), Some(Duration::from_hours(1)));
}

#[test]
fn an_observer_that_panics_leaves_no_call_running() {
    let observer = |event: &LimiterEvent<'_>| assert!(!event.decision.is_allowed());
    let builder = RateLimiter::builder(CalendarMonth::new(1)).clock(&ManualClock::new());
    let limiter = builder.observer(observer).build().unwrap();

    _ = catch_unwind(AssertUnwindSafe(|| drop(limiter.reserve("ada", 1))));
    assert_eq!(wait(&limiter, &Key::new("ada"), 1), Some(JANUARY));
}

#[test]
fn ended_reservations_take_no_memory() {
    let (limiter, _) = manual("fixed 1000000/month");
    limiter.reserve("ada", 1).unwrap().settle(1);
    let before = limiter.memory_bytes();

    let running: Vec<_> = (0..1_000).map(|_| limiter.reserve("ada", 2).unwrap()).collect();
    assert!(limiter.memory_bytes() > before);
    for (number, reservation) in (0..).zip(running) {
        if number % 4 < 3 {
            reservation.settle(1 + number % 4);
        }
    }
    assert_eq!(limiter.memory_bytes(), before);
}

#[test]
fn a_capped_member_does_not_drain_the_team() {
    let [company, team, member] =
        [9_000, 5_000, 250].map(|n| manual(&format!("fixed {n}/month")).0);
    let call = || company.reserve("a", 100)?.and(&team, "b")?.and(&member, "c");

    drop(call());
    let served = (0..200).filter_map(|_| call().ok()).map(|call| call.settle(30)).count();
    assert_eq!(served, 2);

    let left = [company.peek_n("a", 0), team.peek_n("b", 0), member.peek_n("c", 0)];
    assert_eq!(left.map(|it| it.limit() - it.remaining()), [160; 3]);
}

#[test]
fn a_joined_decision_has_the_fewest_tokens_and_longest_delay() {
    let (queue, _) = manual("leaky 1/s queue 99");
    let (month, _) = manual("fixed 10/month");
    assert!(queue.check_n("ada", 3).is_allowed());

    for (first, second) in [(&queue, &month), (&month, &queue)] {
        let reservation = first.reserve("ada", 4).unwrap().and(second, "ada").unwrap();
        let decision = reservation.decision();
        assert_eq!((decision.limit(), decision.remaining(), decision.delay()), (10, 6, 3 * SECOND));
        reservation.settle(0);
    }
}

#[test]
fn a_bill_that_lags_hands_out_no_budget() {
    for key in both_keys("fixed 1000/month") {
        let (limiter, clock) = manual("fixed 1000/month");
        let mut running = Vec::new();
        for _ in 0..9 {
            running.extend((0..4).filter_map(|_| limiter.reserve(&key, 100).ok()));
            limiter.raise_used(&key, 50, now(&clock)).unwrap();
        }
        assert_eq!(running.len(), 10);
    }
}

#[test]
fn calls_that_outlast_a_raise_add_their_whole_cost() {
    for key in both_keys("fixed 1000/month") {
        let (limiter, clock) = manual("fixed 1000/month");
        let [cheap, exact, costly, dropped] = [10; 4].map(|n| limiter.reserve(&key, n).unwrap());
        limiter.raise_used(&key, 500, now(&clock)).unwrap();
        let later = limiter.reserve(&key, 10).unwrap();

        cheap.settle(1);
        exact.settle(10);
        costly.settle(100);
        drop(dropped);
        later.settle(2);
        assert_eq!(left(&limiter, &key), 1_000 - 500 - 123, "{key:?}");
    }
}

#[test]
fn a_raise_changes_nothing_but_the_month_of_its_key() {
    let (limiter, clock) = manual("fixed 100/day, fixed 1000/month");
    let others = [Key::new("bob"), custom("fixed 100/month"), custom("100/day")];
    let running = others.map(|key| limiter.reserve(&key, 30).unwrap());
    let own = limiter.reserve("ada", 30).unwrap();

    limiter.raise_used("ada", 800, now(&clock)).unwrap();
    assert!(limiter.raise_used(&custom("100/day"), 90, now(&clock)).is_err());
    for reservation in running.into_iter().chain([own]) {
        reservation.settle(20);
    }

    assert_eq!(others.map(|key| left(&limiter, &key)), [80; 3]);
    assert_eq!(left(&limiter, &Key::new("ada")), 80);
}

#[test]
fn a_raise_needs_a_month_unless_the_key_counts_nothing() {
    for (limit, is_ok) in [
        ("fixed 100/month", true),
        ("fixed 0/month", true),
        ("unlimited", true),
        ("fixed 100/week", false),
        ("100/s", false),
    ] {
        let (limiter, clock) = manual(limit);
        for key in both_keys(limit) {
            for (used, as_of) in [(9, now(&clock)), (0, now(&clock)), (9, UNIX_EPOCH - DAY)] {
                assert_eq!(limiter.raise_used(&key, used, as_of).is_ok(), is_ok, "{limit}");
            }
        }
    }
}

#[test]
fn a_raise_tells_a_suspended_customer_from_a_forgotten_limit() {
    let (limiter, clock) = manual("blocked");
    assert!(limiter.raise_used(&custom("blocked"), 9, now(&clock)).is_ok());
    assert!(limiter.raise_used("ada", 9, now(&clock)).is_err());
}

#[test]
fn a_bill_of_another_month_is_ignored() {
    for key in both_keys("fixed 100/month day 10") {
        let (limiter, clock) = manual("fixed 100/month day 10");
        clock.advance(20 * DAY);
        let start = UNIX_EPOCH + 9 * DAY;
        let end = start + JANUARY;
        let tick = Duration::from_nanos(100);

        for as_of in [start - tick, end, UNIX_EPOCH - DAY, UNIX_EPOCH + 999_999 * DAY] {
            limiter.raise_used(&key, 99, as_of).unwrap();
        }
        assert!(limiter.is_empty());

        for (used, as_of) in [(10, start), (20, end - tick)] {
            limiter.raise_used(&key, used, as_of).unwrap();
            assert_eq!(left(&limiter, &key), 100 - used);
        }
    }
}

#[test]
fn a_top_up_does_not_forget_a_bill_above_the_limit() {
    let (limiter, clock) = manual("blocked");
    limiter.raise_used(&custom("fixed 100/month"), 130, now(&clock)).unwrap();
    limiter.raise_used(&custom("fixed 100/month"), 120, now(&clock)).unwrap();
    assert_eq!(left(&limiter, &custom("fixed 200/month")), 70);

    limiter.raise_used(&custom("fixed 50/month"), 140, now(&clock)).unwrap();
    assert_eq!(left(&limiter, &custom("fixed 200/month")), 60);
}

#[test]
fn a_bill_of_0_or_of_another_month_does_not_switch_a_keys_limit() {
    // On January 20, the key's month has begun on the 1st, and that of the bill on the 15th.
    for (used, day) in [(0, 20), (70, 14), (70, 46)] {
        let (limiter, clock) = manual("blocked");
        clock.advance(19 * DAY);
        assert!(limiter.check_n(&custom("fixed 100/month"), 40).is_allowed());

        let as_of = UNIX_EPOCH + (day - 1) * DAY;
        limiter.raise_used(&custom("fixed 100/month day 15"), used, as_of).unwrap();
        assert_eq!(left(&limiter, &custom("fixed 100/month")), 60);

        clock.advance(12 * DAY);
        assert_eq!(left(&limiter, &custom("fixed 100/month")), 100, "{used} on day {day}");
    }
}

#[test]
fn a_count_is_lowered_by_removing_its_key_first() {
    for key in both_keys("fixed 100/month") {
        let (limiter, clock) = manual("fixed 100/month");
        limiter.force_consume(&key, 60);
        let running = limiter.reserve(&key, 30).unwrap();

        assert!(limiter.remove("ada"));
        limiter.raise_used(&key, 20, now(&clock)).unwrap();
        running.settle(5);
        assert_eq!(left(&limiter, &key), 75);
    }
}

#[test]
fn a_raise_replaces_the_estimates_of_a_retired_plan() {
    let (limiter, clock) = manual("fixed 100/month");
    let plans = RateLimiter::builder(CalendarMonth::new(100)).plan(plan("old", "fixed 100/month"));
    limiter.reconfigure(plans).unwrap();
    let running = limiter.reserve(&Key::new("ada").with_plan("old"), 30).unwrap();

    limiter.reconfigure(CalendarMonth::new(100)).unwrap();
    limiter.raise_used("ada", 50, now(&clock)).unwrap();
    running.settle(10);
    assert_eq!(left(&limiter, &Key::new("ada")), 40);
}

#[test]
fn a_raise_is_stored_even_if_the_limiter_is_full() {
    for key in both_keys("fixed 100/month") {
        let clock = ManualClock::new();
        let builder = RateLimiter::builder(CalendarMonth::new(100)).max_keys(1);
        let limiter = builder.clock(&clock).build().unwrap();
        assert!(limiter.check("bob").is_allowed());
        assert!(limiter.check(&Key::new("bob").with_limit(CalendarMonth::new(9))).is_allowed());

        limiter.raise_used(&key, 70, now(&clock)).unwrap();
        assert_eq!((left(&limiter, &key), limiter.len()), (30, 2));
    }
}

/// Each call is billed after it is settled, so the bill never includes what the count lacks.
#[test]
fn raising_to_the_bill_under_load_keeps_the_count_exact() {
    let (limiter, _) = manual("fixed 1000000/month");
    let bill = parking_lot::Mutex::new(0);
    thread::scope(|scope| {
        for estimate in [1, 5, 50] {
            let limiter = &limiter;
            let bill = &bill;
            scope.spawn(move || {
                for _ in 0..5_000 {
                    limiter.reserve("ada", estimate).unwrap().settle(5);
                    *bill.lock() += 5;
                    let billed = *bill.lock();
                    limiter.raise_used("ada", billed, UNIX_EPOCH).unwrap();
                }
            });
        }
    });
    assert_eq!(left(&limiter, &Key::new("ada")), 1_000_000 - 75_000);
}

#[test]
fn a_custom_rate_does_not_refill_a_custom_month() {
    let (limiter, clock) = manual("blocked");
    let mut served = 0;
    for _ in 0..1_000 {
        clock.advance(SECOND);
        assert!(limiter.check(&custom("10/s")).is_allowed());
        served += u32::from(limiter.check_n(&custom("fixed 100/month"), 10).is_allowed());
    }
    assert_eq!(served, 10);

    assert!(limiter.remove("ada"));
    assert!(limiter.is_empty());
}

#[test]
fn a_single_limiter_has_room_for_a_custom_rate_and_month() {
    let limiter = RateLimiter::single(TokenBucket::per_day(1));
    let keys = [custom("5/day"), custom("fixed 50/month")];
    assert!(keys.iter().all(|key| limiter.check(key).is_allowed()));
    assert_eq!(keys.map(|key| left(&limiter, &key)), [4, 49]);
}
