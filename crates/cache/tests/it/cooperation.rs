//! Tests that timeouts also end loads and writes that never have to wait.

use std::time::Duration;

use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep};
use voussoir_cache::Cache;
use voussoir_cache::write_behind::{BatchError, Store, Write};

use crate::support::modes;

const MS: Duration = Duration::from_millis(1);
const MINUTE: Duration = Duration::from_mins(1);

/// Works for 5 s, and yields only when it has used up tokio's cooperative budget.
async fn busy() -> Result<(), &'static str> {
    let start = Instant::now();
    while start.elapsed() < 5_000 * MS {
        consume_budget().await;
    }
    Ok(())
}

/// A store that is busy in the first attempt of a write, and fast afterward.
struct BusyStore;

impl Store<u32, u32> for BusyStore {
    type Error = &'static str;

    async fn write_batch(&self, writes: &[Write<u32, u32>]) -> Result<(), BatchError<Self::Error>> {
        if writes[0].attempt == 1 {
            busy().await?;
            return Err("nothing has interrupted the store".into());
        }
        Ok(())
    }

    fn is_permanent(_: &Self::Error) -> bool {
        true
    }
}

async fn stale_cache(background_timeout: Duration) -> Cache<u32, ()> {
    let options = Cache::builder(1).ttl(MS).keep_stale(MINUTE);
    let cache = options.background_timeout(background_timeout).build().expect("valid");
    cache.insert(1, ());
    sleep(2 * MS).await;
    cache
}

#[tokio::test]
async fn the_soft_timeout_ends_the_wait_for_a_busy_load() {
    let cache = stale_cache(MINUTE).await;

    assert!(cache.get_or_stale_async(&1, 10 * MS, |_| busy()).await.unwrap().is_stale);
}

#[tokio::test]
async fn a_busy_batch_times_out_and_is_retried() {
    for mode in modes() {
        let queue =
            mode.builder().timeout(10 * MS).backoff(MS).build(BusyStore, tokio::spawn).unwrap();
        queue.put(1, 1).unwrap();

        assert!(queue.flush().await.is_ok());
    }
}

#[tokio::test]
async fn flush_within_interrupts_a_busy_store() {
    for mode in modes() {
        let queue = mode.builder().timeout(MINUTE).build(BusyStore, tokio::spawn).unwrap();
        queue.put(1, 1).unwrap();

        assert!(queue.flush_within(10 * MS).await.is_err());
        assert_eq!(queue.stats().abandoned, 0);
    }
}

#[tokio::test]
async fn the_background_timeout_cancels_a_busy_load() {
    let cache = stale_cache(10 * MS).await;
    cache.get_or_stale_async(&1, Duration::ZERO, |_| busy()).await.unwrap();

    while cache.stats().background_timeouts == 0 {
        assert_eq!(cache.stats().inserted, 1, "the load has finished");
        sleep(MS).await;
    }
}
