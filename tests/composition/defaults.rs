//! Checks the numbers on the guide's page "What can go wrong", with an attempt timeout of 10 s. Run
//! with `--nocapture` to print them.

use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::sleep;
use voussoir::balance::Algorithm;
use voussoir::breaker::Policy;

use crate::network::{Condition, Network, get};
use crate::service::{MS, SECOND};

fn network() -> Network {
    Network::with_policy(
        3,
        Algorithm::LeastConnections,
        Policy::builder().timeout(30 * SECOND).attempt_timeout(10 * SECOND),
    )
}

#[derive(Debug)]
struct Minute {
    failed: usize,
    /// The number of successful requests that took more than 100 ms.
    delayed: usize,
    slowest: Duration,
}

/// Puts one of three servers into this condition, and measures the 6,000 requests of the following
/// minute.
async fn first_minute(condition: Condition) -> Minute {
    let network = network();
    network.load(2).await.await;

    network.set(1, condition);
    let mut times = network.load(60).await.await;
    times.retain(|time| *time != Duration::MAX);

    let minute = Minute {
        failed: 6_000 - times.len(),
        delayed: times.iter().filter(|time| **time > 100 * MS).count(),
        slowest: times.into_iter().max().unwrap(),
    };
    println!("{condition:?}: {minute:?}");
    minute
}

#[tokio::test(start_paused = true)]
async fn no_request_fails_if_one_server_is_down() {
    for condition in [Condition::Dead, Condition::Fails, Condition::Refuses] {
        let minute = first_minute(condition).await;
        assert_eq!((minute.failed, minute.delayed), (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_hanging_server_fails_no_request_and_delays_only_a_few_by_ten_seconds() {
    let minute = first_minute(Condition::Hangs).await;
    assert_eq!((minute.failed, minute.slowest.as_secs()), (0, 10));
    assert!(minute.delayed <= 30);
}

#[tokio::test(start_paused = true)]
async fn a_slow_server_gets_few_requests() {
    let minute = first_minute(Condition::Slow(300)).await;
    assert!(minute.failed == 0 && minute.delayed <= 300);
}

#[tokio::test(start_paused = true)]
async fn few_requests_fail_before_a_server_that_breaks_response_bodies_is_ejected() {
    assert!((1..=30).contains(&first_minute(Condition::BreaksBodies).await.failed));
}

#[tokio::test(start_paused = true)]
async fn a_server_that_fails_midway_through_half_of_its_responses_is_avoided() {
    assert!((1..=120).contains(&first_minute(Condition::BreaksHalfOfBodies).await.failed));
}

#[tokio::test(start_paused = true)]
async fn a_slow_but_steady_body_does_not_time_out() {
    assert_eq!(network().time(get("/stream")).await.as_secs(), 60);
}

#[tokio::test(start_paused = true)]
async fn most_requests_fail_immediately_after_all_servers_have_hung() {
    let network = network();
    network.set(3, Condition::Hangs);
    drop(network.load(11).await);

    let mut rejected = 0;
    for _ in 0..6_000 {
        let mut request = Box::pin(network.clone().send(get("/")));
        if let Some(result) = request.as_mut().now_or_never() {
            assert!(result.unwrap_err().retry_after().is_some_and(|wait| wait <= 5 * SECOND));
            rejected += 1;
        } else {
            tokio::spawn(request);
        }
        sleep(10 * MS).await;
    }

    println!("all servers hang: {rejected} of 6000 requests failed immediately");
    // A half-open breaker admits every tenth request, which leaves 5,400 rejections. It also admits
    // five probes every 10 s, which makes 5 × 6 probes in this minute.
    assert!(rejected >= 5_400 - 5 * 6);
}
