//! Callers that cancel a running retry or hedge. Lasting cancellations count as an overload,
//! and ordinary ones must not disarm the calls that follow.

mod hedged_scenes;
mod retried_scenes;
mod scene;

use std::future::{pending, ready};

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use voussoir_breaker::{Attempt, Policy};

use self::scene::{hedging, retrying};
use crate::common::{MS, SECOND};

/// Makes a call that hangs, and cancels it during its first retry or its hedge.
async fn leave(policy: &Policy) {
    timeout(3 * SECOND, policy.call_async(|_| pending::<Result<(), ()>>())).await.unwrap_err();
}

/// Returns whether a call whose first attempt hangs gets a retry or a hedge.
async fn gets_second_attempt(policy: &Policy) -> bool {
    let work = async |attempt: Attempt| {
        if attempt.number == 1 && !attempt.is_hedge {
            pending::<()>().await;
        }
        Ok::<(), ()>(())
    };
    policy.call_async(work).await.is_ok()
}

fn policies() -> [(&'static str, Policy); 2] {
    [("retry", retrying(2 * SECOND)), ("hedge", hedging(200 * MS))]
}

#[tokio::test(start_paused = true)]
async fn cancellations_count_after_ten_seconds_within_a_minute() {
    for (apart, is_overload) in [(3, false), (9, false), (10, true), (59, true), (60, false)] {
        for (name, policy) in policies() {
            tokio::join!(leave(&policy), sleep(apart * SECOND));
            leave(&policy).await;

            assert_eq!(gets_second_attempt(&policy).await, !is_overload, "{name}, {apart} s");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_success_between_cancellations_shows_a_healthy_service() {
    for (name, policy) in policies() {
        leave(&policy).await;
        policy.call_async(|_| ready(Ok::<(), ()>(()))).await.unwrap();
        sleep(20 * SECOND).await;
        leave(&policy).await;

        assert!(gets_second_attempt(&policy).await, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn calls_that_are_canceled_together_count_once() {
    for (name, policy) in policies() {
        join_all((0..8).map(|_| leave(&policy))).await;
        assert!(gets_second_attempt(&policy).await, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn canceled_first_attempts_do_not_count() {
    for (name, policy) in policies() {
        for _ in 0..300 {
            let call = policy.call_async(|_| pending::<Result<(), ()>>());
            timeout(100 * MS, call).await.unwrap_err();
        }
        assert!(gets_second_attempt(&policy).await, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn canceled_retries_after_a_reset_do_not_count() {
    let policy = retrying(2 * SECOND);
    let work = async |attempt: Attempt| -> Result<(), ()> {
        if attempt.number == 1 { Err(()) } else { pending().await }
    };
    for _ in 0..20 {
        timeout(SECOND, policy.call_async(work)).await.unwrap_err();
    }

    assert!(gets_second_attempt(&policy).await);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_retry_loop_counts_as_a_cancellation() {
    let policy = retrying(2 * SECOND);
    for _ in 0..5 {
        let call = async {
            let mut attempts = policy.retry_loop();
            while attempts.attempt(|_| pending::<Result<(), ()>>()).await.is_none() {}
        };
        timeout(3 * SECOND, call).await.unwrap_err();
    }

    assert!(!gets_second_attempt(&policy).await);
}
