//! Parts that read and wait with the same `Clock` follow tokio's paused time, or a manual clock.

use std::time::Duration;

use tokio::time::Instant;
use voussoir::breaker::{Backoff, Policy, Retry};
use voussoir::idgen::{Layout, Snowflake};
use voussoir::ratelimit::{RateLimiter, TokenBucket};
use voussoir::time::{Clock, ManualClock, Nanos};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_retry_for_a_second_with_pauses_of_100_ms_makes_10_attempts() {
    let retry = Retry::new(Backoff::fixed(SECOND / 10)).max_attempts(u32::MAX).idempotent();
    let policy = Policy::builder().timeout(SECOND).retry(retry).build().unwrap();
    let result = policy.call_async(|_| async { Err::<(), _>("down") }).await;
    assert_eq!(result.unwrap_err().attempts, 10);
}

#[tokio::test(start_paused = true)]
async fn a_limiter_waits_exactly_until_its_next_token() {
    let limiter =
        RateLimiter::builder(TokenBucket::per_second(1)).clock(Clock::system()).build().unwrap();
    let start = Instant::now();
    for _ in 0..100 {
        limiter.until_ready("all").await;
    }
    assert_eq!(start.elapsed(), 99 * SECOND);
}

#[test]
fn ids_pause_until_a_clock_has_caught_up() {
    let clock = ManualClock::new();
    let hour = 3_600 * SECOND;
    clock.set(Nanos::from_secs(1_700_000_000));
    let ids = Snowflake::builder(Layout::TWITTER).worker(1).clock(&clock).build().unwrap();
    clock.advance(SECOND);
    let last = ids.next().unwrap();

    clock.set(clock.now().saturating_sub(hour));
    let wait = ids.next().unwrap_err().retry_after().unwrap();
    assert!(wait.abs_diff(hour) < SECOND, "{wait:?}");

    clock.advance(hour);
    assert!(ids.next().unwrap() > last);
}
