//! Tests calls that never have to wait, and so can starve timers and other tasks.

use std::pin::pin;

use futures_util::future::join_all;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep, timeout};
use voussoir_breaker::{AttemptError, Policy};

use crate::common::MS;

/// Works for 5 s, and yields only when it has used up tokio's cooperative budget.
async fn busy() -> Result<(), &'static str> {
    let start = Instant::now();
    while start.elapsed() < 5_000 * MS {
        consume_budget().await;
    }
    Ok(())
}

#[tokio::test]
async fn busy_work_times_out() {
    let policy = Policy::builder().timeout(10 * MS).build().unwrap();

    let error = policy.call_once_async(busy()).await.unwrap_err();
    assert!(matches!(error.cause, AttemptError::TimedOut(_)));
}

/// The task's budget covers only some of the results, which all came in time.
#[tokio::test(start_paused = true)]
async fn a_call_without_budget_keeps_its_result() {
    let policy = Policy::builder().timeout(100 * MS).build().unwrap();
    let work = async |_| {
        sleep(50 * MS).await;
        Ok::<_, ()>(())
    };
    let mut calls = pin!(join_all((0..1_000).map(|_| policy.call_async(work))));

    assert!(timeout(10 * MS, &mut calls).await.is_err());
    sleep(91 * MS).await;
    assert_eq!(calls.await.iter().filter(|result| result.is_err()).count(), 0);
}
