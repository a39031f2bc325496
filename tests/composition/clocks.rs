//! Parts that read and wait with the same `Clock` follow tokio's paused time.

use std::time::Duration;

use tokio::time::Instant;
use voussoir::breaker::{Backoff, Policy, Retry};
use voussoir::ratelimit::{RateLimiter, TokenBucket};
use voussoir::time::Clock;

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
