//! Tests that the callers of a healthy service cannot keep its circuit breaker from closing.

use std::future::pending;

use tokio::time::{sleep, timeout};
use voussoir_breaker::{CircuitBreaker, Deadline, Policy};

use crate::common::{MS, SECOND};

fn default_policy() -> Policy {
    Policy::builder().timeout(5 * SECOND).breaker(CircuitBreaker::builder()).build().unwrap()
}

async fn call(policy: &Policy, millis: u32, reply: Result<(), ()>) -> Result<(), ()> {
    let work = async {
        sleep(millis * MS).await;
        reply
    };
    policy.call_once_async(work).await.map_err(drop)
}

#[tokio::test(start_paused = true)]
async fn a_failing_sibling_does_not_open_a_healthy_breaker() {
    let [healthy, broken] = [(); 2].map(|()| default_policy());
    for _ in 0..100 {
        tokio::try_join!(call(&healthy, 50, Ok(())), call(&broken, 5, Err(()))).unwrap_err();
        assert!(healthy.breaker().unwrap().would_admit());
        sleep(100 * MS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_outer_timeout_reveals_a_hang_only_as_a_deadline() {
    for has_deadline in [false, true] {
        let policy = default_policy();
        for _ in 0..20 {
            let deadline = Deadline::within(SECOND);
            let policy = if has_deadline { policy.until(deadline) } else { policy.clone() };
            _ = timeout(SECOND, policy.call_once_async(pending::<Result<(), ()>>())).await;
        }
        assert_eq!(policy.breaker().unwrap().would_admit(), !has_deadline);
    }
}
