//! `until_ready` under the paused time of tokio: order, deadlines, and dropped futures.

use std::future::Future;
use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::time::{self, Instant};
use voussoir_core::internal::ReadClock;
use voussoir_core::{Nanos, TokioSleep};
use voussoir_ratelimit::{KeyedLimiter, Limit, Limiter, ReconfigureMode, Tiers, TokenBucket};

type Direct = Arc<Limiter<Limit>>;
type Keyed = Arc<KeyedLimiter<String, Limit>>;

const LIMITS: [&str; 6] = [
    "5/s burst 1",
    "fixed 1/s",
    "fixed 1/s anchored",
    "sliding 1/s",
    "log 1/s",
    "leaky 5/s queue 3",
];

fn direct(limit: &str) -> Direct {
    let limit: Limit = limit.parse().expect(limit);
    Arc::new(Limiter::builder(limit).build().expect("valid"))
}

fn keyed(limit: &str) -> Keyed {
    let limit: Limit = limit.parse().expect(limit);
    Arc::new(KeyedLimiter::<String>::builder(limit).build().expect("valid"))
}

#[tokio::test(start_paused = true)]
async fn callers_are_served_in_order() {
    for limit in LIMITS {
        let (limiter, served) = (direct(limit), Arc::new(Mutex::new(Vec::new())));
        let tasks = (0..20).map(|number| {
            let (limiter, served) = (limiter.clone(), served.clone());
            tokio::spawn(async move {
                limiter.until_ready(TokioSleep).await.expect("within the limit");
                served.lock().expect("no panic").push(number);
            })
        });
        for task in tasks.collect::<Vec<_>>() {
            task.await.expect("no panic");
        }
        assert_eq!(*served.lock().expect("no panic"), (0..20).collect::<Vec<_>>(), "{limit}");
    }
}

#[tokio::test(start_paused = true)]
async fn callers_of_each_key_are_served_in_order() {
    for limit in LIMITS {
        let (limiter, served) = (keyed(limit), Arc::new(Mutex::new(vec![Vec::new(); 3])));
        let tasks = (0..30).map(|number| {
            let (limiter, served) = (limiter.clone(), served.clone());
            tokio::spawn(async move {
                let key = (number % 3).to_string();
                limiter.until_ready(key.as_str(), TokioSleep).await.expect("within the limit");
                served.lock().expect("no panic")[number % 3].push(number / 3);
            })
        });
        for task in tasks.collect::<Vec<_>>() {
            task.await.expect("no panic");
        }
        for served in &*served.lock().expect("no panic") {
            assert_eq!(*served, (0..10).collect::<Vec<_>>(), "{limit}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_does_not_wait_for_another() {
    let limiter = keyed("1/min");
    limiter.until_ready("slow", TokioSleep).await.expect("allowed");
    let slow = limiter.clone();
    let slow = tokio::spawn(async move { slow.until_ready("slow", TokioSleep).await });
    tokio::task::yield_now().await;
    let start = Instant::now();
    limiter.until_ready("quick", TokioSleep).await.expect("allowed");
    assert_eq!(start.elapsed(), Duration::ZERO);
    slow.await.expect("no panic").expect("allowed");
    assert_eq!(start.elapsed().as_secs(), 60);
}

#[tokio::test(start_paused = true)]
async fn small_requests_do_not_pass_a_large_one() {
    let limiter = direct("10/s");
    limiter.force_consume(10);
    let (large, small) = (limiter.clone(), limiter);
    let start = Instant::now();
    let large = tokio::spawn(async move { large.until_ready_n(10, TokioSleep).await });
    tokio::task::yield_now().await;
    let small = tokio::spawn(async move { small.until_ready(TokioSleep).await });
    large.await.expect("no panic").expect("allowed");
    assert_eq!(start.elapsed().as_millis() / 10, 100);
    small.await.expect("no panic").expect("allowed");
    assert_eq!(start.elapsed().as_millis() / 10, 110);
}

/// A request of a queue was given back only if nobody had taken tokens since (issue 15, robustness
/// C).
#[tokio::test(start_paused = true)]
async fn a_dropped_future_has_taken_nothing() {
    for limit in ["10/s burst 1", "leaky 10/s queue 5", "fixed 1/100ms anchored", "log 1/100ms"] {
        let limiter = direct(limit);
        limiter.until_ready(TokioSleep).await.expect("allowed");
        let mut held = Vec::new();
        for _ in 0..50 {
            let mut waiting = Box::pin(limiter.until_ready(TokioSleep));
            assert!(time::timeout(Duration::ZERO, &mut waiting).await.is_err());
            held.push(waiting);
        }
        drop(held);
        let start = Instant::now();
        limiter.until_ready(TokioSleep).await.expect("allowed");
        assert_eq!(start.elapsed(), Duration::from_millis(100), "{limit}");
    }
}

#[tokio::test(start_paused = true)]
async fn callers_move_up_when_one_gives_up() {
    let limiter = keyed("10/s burst 1");
    limiter.force_consume("key", 1);
    let start = Instant::now();
    let wait = |patience: u64| {
        let limiter = limiter.clone();
        tokio::spawn(async move {
            let patience = Duration::from_millis(patience);
            let served = time::timeout(patience, limiter.until_ready("key", TokioSleep)).await;
            served.is_ok().then(|| start.elapsed().as_millis())
        })
    };
    let mut served = Vec::new();
    for waiting in [50, 10_000, 120, 10_000].map(wait) {
        served.push(waiting.await.expect("no panic"));
    }
    assert_eq!(served, [None, Some(100), None, Some(200)]);
}

#[tokio::test(start_paused = true)]
async fn a_refund_wakes_the_first_caller() {
    let limiter = direct("1/min");
    assert!(limiter.check().is_allowed());
    let waiting = limiter.clone();
    let waiting = tokio::spawn(async move { waiting.until_ready(TokioSleep).await });
    let start = Instant::now();
    time::sleep(Duration::from_secs(5)).await;
    limiter.refund(1);
    waiting.await.expect("no panic").expect("allowed");
    assert_eq!(start.elapsed().as_secs(), 5);
}

/// A refund between the denial of a waiting caller and its sleep was lost: it slept for an hour.
#[test]
fn a_refund_right_after_a_denial_is_not_lost() {
    /// Refunds a token when the time is read for the fourth time, which is after the denial.
    #[derive(Debug)]
    struct RefundingClock;

    static LIMITER: OnceLock<Limiter<TokenBucket, RefundingClock>> = OnceLock::new();
    static READINGS: AtomicU32 = AtomicU32::new(0);

    impl ReadClock for RefundingClock {
        fn now(&self) -> Nanos {
            if READINGS.fetch_add(1, Ordering::Relaxed) == 3 {
                LIMITER.get().expect("built").refund(1);
            }
            Nanos::from_secs(1)
        }
    }

    let limiter = Limiter::builder(TokenBucket::per_hour(1)).clock(RefundingClock).build();
    let limiter = LIMITER.get_or_init(|| limiter.expect("valid"));
    assert!(limiter.check().is_allowed());
    READINGS.store(0, Ordering::Relaxed);
    let mut waiting = pin!(limiter.until_ready(|_| std::future::pending()));
    let polled = waiting.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    assert!(matches!(polled, Poll::Ready(Ok(()))), "{polled:?}");
}

#[tokio::test(start_paused = true)]
async fn a_better_tier_wakes_the_first_caller() {
    let tiers = Tiers::new([TokenBucket::per_hour(1), TokenBucket::per_second(1)]);
    let limiter = KeyedLimiter::<u8>::builder(tiers).build().expect("valid");
    assert!(limiter.check(&7).is_allowed());
    let start = Instant::now();
    let upgrade = async {
        time::sleep(Duration::from_secs(5)).await;
        limiter.set_tier(&7, 1, ReconfigureMode::Reset).expect("the tier exists");
    };
    let (ready, ()) = tokio::join!(limiter.until_ready(&7, TokioSleep), upgrade);
    ready.expect("allowed");
    assert_eq!(start.elapsed().as_secs(), 5);
}

#[tokio::test]
async fn impossible_requests_are_denied_at_once() {
    let denied = direct("2/s").until_ready_n(3, TokioSleep).await.expect_err("too many");
    assert!(denied.decision().exceeds_capacity());
    assert!(direct("blocked").until_ready(TokioSleep).await.is_err());
    assert!(keyed("blocked").until_ready("key", TokioSleep).await.is_err());
}

/// An impossible request waited for its turn before it was denied.
#[tokio::test(start_paused = true)]
async fn impossible_requests_do_not_wait_for_others() {
    let limiter = direct("1/h");
    assert!(limiter.check().is_allowed());
    let start = Instant::now();
    let denied = tokio::select! {
        biased;
        _ = limiter.until_ready(TokioSleep) => unreachable!("an hour later"),
        denied = limiter.until_ready_n(2, TokioSleep) => denied,
    };
    assert!(denied.expect_err("too many").decision().exceeds_capacity());
    assert_eq!(start.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn the_limit_of_the_callers_tier_counts() {
    let tiers = Tiers::new([TokenBucket::per_second(1), TokenBucket::per_second(10).burst(1)]);
    let limiter = KeyedLimiter::<u8>::builder(tiers).build().expect("valid");
    limiter.set_tier(&7, 1, ReconfigureMode::Reset).expect("the tier exists");
    let start = Instant::now();
    for _ in 0..11 {
        limiter.until_ready(&7, TokioSleep).await.expect("allowed");
    }
    assert_eq!(start.elapsed().as_secs(), 1);
}

#[tokio::test(start_paused = true)]
async fn callers_without_room_share_a_limit() {
    let limiter = KeyedLimiter::<u8>::builder(TokenBucket::per_second(1)).max_keys(1);
    let limiter = limiter.build().expect("valid");
    assert!(limiter.check(&0).is_allowed());
    let start = Instant::now();
    for key in 1..=3 {
        // The first key would be idle, and make room, after a second.
        let _ = limiter.check(&0);
        limiter.until_ready(&key, TokioSleep).await.expect("allowed");
    }
    assert!(start.elapsed() >= Duration::from_secs(2), "{:?}", start.elapsed());
}
