//! Our pages say to keep each wait well below the clients' timeout. These tests check that a
//! handler then recovers from a spike, and that the same handler collapses with a long wait.

use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::sleep;
use voussoir::breaker::{Bulkhead, Policy};
use voussoir::ratelimit::{LeakyBucket, RateLimiter, TokenBucket};

use crate::spike::{Handler, Scene};

/// The number of concurrent calls of `work` that amount to `RATE` calls per second.
const WORKERS: u32 = 6;
const RATE: u32 = 20;

async fn work() -> Option<()> {
    sleep(Duration::from_millis(fastrand::u64(150..=450))).await;
    Some(())
}

fn calls_in(time: Duration) -> u32 {
    (time * RATE).as_secs() as u32
}

fn assert_recovers_only_with_a_short_wait(handler: fn(Duration) -> Handler) {
    let seed = test_support::seed();
    println!("VOUSSOIR_SEED={seed}");

    for scene in Scene::all(seed) {
        // A wait of 15 s does not collapse, but its retries need more than a minute to drain.
        let short = || handler((scene.timeout / 2).min(Duration::from_secs(5)));
        let tally = scene.simulate(&short);
        let oracle = scene.without_spike().simulate(&short);
        assert!(tally.is_as_good_as(oracle), "{scene:?}: {tally:?} instead of {oracle:?}");
    }

    let collapses = |scene: Scene| {
        let tally = scene.simulate(&|| handler(2 * scene.timeout));
        tally.served < tally.arrived / 2
    };
    assert!(Scene::all(seed).any(collapses), "the scenes are too mild to test anything");
}

#[test]
fn a_limiter_recovers_if_its_wait_is_short() {
    assert_recovers_only_with_a_short_wait(|max_wait| {
        let limiter = RateLimiter::single(TokenBucket::per_second(RATE).burst(1));
        Handler::new(RATE, async move |_| {
            limiter.until_ready_within(&(), 1, max_wait).await.ok()?;
            work().await
        })
    });
}

#[test]
fn a_leaky_bucket_recovers_if_its_queue_is_short() {
    assert_recovers_only_with_a_short_wait(|max_wait| {
        let limiter = RateLimiter::single(LeakyBucket::per_second(RATE).queue(calls_in(max_wait)));
        Handler::new(RATE, async move |_| {
            let turn = limiter.check(&());
            turn.into_result().ok()?;
            sleep(turn.delay()).await;
            work().await
        })
    });
}

#[test]
fn a_policys_rate_limit_recovers_if_its_wait_is_short() {
    assert_recovers_only_with_a_short_wait(|max_wait| {
        let options = Policy::builder().no_timeout().rate_limit(TokenBucket::per_second(RATE));
        let policy = options.rate_limit_max_wait(max_wait).build().unwrap();
        Handler::new(RATE, async move |_| {
            policy.call_async(async |_| work().await.ok_or(())).await.ok()
        })
    });
}

#[test]
fn a_bulkhead_recovers_if_its_wait_is_short() {
    assert_recovers_only_with_a_short_wait(|max_wait| {
        let bulkhead = Bulkhead::builder(WORKERS).queue(1000, max_wait).build();
        Handler::new(RATE, async move |_| {
            let _permit = bulkhead.acquire_async().await.ok()?;
            work().await
        })
    });
}

/// Calls that the bulkhead admits beyond the size of the pool wait for the pool instead.
#[test]
fn a_pool_recovers_if_the_bulkheads_limit_is_low() {
    assert_recovers_only_with_a_short_wait(|max_wait| {
        let bulkhead = Bulkhead::builder(calls_in(max_wait)).build();
        let pool = Semaphore::new(WORKERS as usize);
        Handler::new(RATE, async move |_| {
            let _permit = bulkhead.try_acquire().ok()?;
            let _connection = pool.acquire().await;
            work().await
        })
    });
}
