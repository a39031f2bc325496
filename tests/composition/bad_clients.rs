//! Checks in a simulated network that one misbehaving client does not harm the others.

use axum::body::Body;
use axum::http::Request;
use http_body_util::BodyExt;
use tokio::time::{sleep, timeout};
use voussoir::balance::Algorithm;
use voussoir::breaker::{BreakerState, Deadline};

use crate::network::{Condition, Network, get, trickle};
use crate::service::{MS, SECOND};
use crate::traffic::{Phase, get_root};

/// Starts 60 concurrent calls of `misbehave` every 500 ms. Asserts that the other clients' requests
/// stay fast, and that neither the breaker nor the balancer blames the servers.
async fn assert_harmless<F>(misbehave: impl Fn(Network) -> F)
where
    F: Future<Output: Send> + Send + 'static,
{
    for &algorithm in Algorithm::ALL {
        for (servers, hedges) in [(1, false), (3, false), (3, true), (5, true)] {
            let network = Network::new(servers, algorithm, hedges);

            let bad_client = async {
                for _ in 0..6 {
                    sleep(500 * MS).await;
                    (0..60).for_each(|_| drop(tokio::spawn(misbehave(network.clone()))));
                }
            };
            let (times, ()) = tokio::join!(network.load(6), bad_client);

            let case = format!("{algorithm}, {servers} servers, hedges {hedges}");
            assert!(times.await.iter().all(|time| *time <= 15 * MS), "{case}");
            assert_eq!(network.breaker().stats().failures, 0, "{case}");
            for backend in network.balancer.backends() {
                assert!(
                    !backend.ejected && backend.latency < Some(100 * MS),
                    "{case}: {backend:?}"
                );
            }
        }
    }
}

fn put(body: Body) -> Request<Body> {
    Request::put("/").body(body).unwrap()
}

#[tokio::test(start_paused = true)]
async fn clients_that_cancel_early_do_not_harm_other_clients() {
    for (path, millis) in [("/", 1), ("/slow", 16), ("/stream", 100)] {
        assert_harmless(|network| timeout(millis * MS, network.time(get(path)))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn bursts_of_requests_that_fail_or_time_out_do_not_harm_other_clients() {
    for (path, per_second) in [("/bug", 100), ("/stuck", 100), ("/stuck", 1_000)] {
        let network = Network::new(3, Algorithm::LeastConnections, false);
        let bad_client = async {
            sleep(SECOND).await;
            for _ in 0..6 {
                (0..25).for_each(|_| drop(tokio::spawn(network.clone().time(get(path)))));
                sleep(10 * SECOND).await;
            }
        };

        let others = network.failed_percent([Phase { seconds: 60, per_second }], get_root);
        let ([failed], ()) = tokio::join!(biased; others, bad_client);

        println!("bursts for {path} beside {per_second} per second: {failed:.2}% failed");
        assert!(failed == 0.0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_keeps_canceling_does_not_harm_others_even_at_low_traffic() {
    for per_second in [3, 5, 20] {
        let network = Network::new(3, Algorithm::LeastConnections, false);
        let bad_client = async {
            sleep(5 * SECOND).await;
            loop {
                tokio::spawn(timeout(100 * MS, network.clone().time(get("/slow"))));
                sleep(8 * MS).await;
            }
        };

        let others = network.failed_percent([Phase { seconds: 300, per_second }], get_root);
        let [failed] =
            tokio::select! { biased; failed = others => failed, never = bad_client => never };

        println!("an impatient client beside {per_second} per second: {failed:.2}% failed");
        assert!(failed == 0.0);
    }
}

#[tokio::test(start_paused = true)]
async fn successful_responses_keep_the_breaker_closed_even_if_their_bodies_are_never_read() {
    let network = Network::new(1, Algorithm::RoundRobin, false);
    let mut unread = Vec::new();

    for _ in 0..300 {
        tokio::spawn(network.clone().time(get("/bug")));
        unread.push(network.clone().send(get("/stream")).await.expect("a closed breaker"));
    }
}

#[tokio::test(start_paused = true)]
async fn requests_with_short_deadlines_do_not_harm_other_clients() {
    for (path, millis) in [("/", 0), ("/", 3), ("/slow", 17)] {
        let request = || {
            Request::get(path).extension(Deadline::within(millis * MS)).body(Body::empty()).unwrap()
        };
        assert_harmless(|network| network.time(request())).await;
    }
}

#[tokio::test(start_paused = true)]
async fn uploads_that_stall_trickle_or_break_off_do_not_harm_other_clients() {
    for (pause, breaks) in [(3_600 * SECOND, false), (700 * MS, false), (MS, true)] {
        assert_harmless(|network| network.time(put(trickle(2, pause, breaks)))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_attempt_timeout_restarts_with_each_part_of_an_upload() {
    let network = Network::new(1, Algorithm::RoundRobin, false);
    assert_eq!(network.clone().time(put(trickle(9, 900 * MS, false))).await.as_secs(), 9);
    let stalled = network.clone().send(put(trickle(9, 2 * SECOND, false))).await.unwrap_err();
    assert_eq!((stalled.attempts, network.balancer.backends()[0].calls), (1, 2));
}

#[tokio::test(start_paused = true)]
async fn cutting_off_a_slow_reader_is_not_a_server_failure() {
    let network = Network::new(1, Algorithm::RoundRobin, false);
    network.set(1, Condition::BreaksBodies);
    let response = network.clone().send(get("/")).await.unwrap();
    sleep(60 * SECOND).await;
    assert!(response.into_body().collect().await.is_err());
    assert_eq!(network.breaker().stats().failures, 0);
}

#[tokio::test(start_paused = true)]
async fn a_504_caused_by_a_slow_upload_is_not_a_server_failure() {
    let network = Network::new(1, Algorithm::RoundRobin, false);
    let request = Request::post("/slow").body(trickle(10, 900 * MS, false)).unwrap();
    assert_eq!(network.clone().send(request).await.unwrap().status(), 504);
    assert_eq!(network.breaker().stats().failures, 0);
}

#[tokio::test(start_paused = true)]
async fn slow_uploads_cannot_block_a_half_open_breaker_for_long() {
    let network = Network::new(1, Algorithm::RoundRobin, false);
    network.set(1, Condition::Dead);
    network.load(2).await.await;
    network.set(1, Condition::Well);
    sleep(10 * SECOND).await;

    for _ in 0..20 {
        tokio::spawn(network.clone().time(put(trickle(100, 900 * MS, false))));
    }
    sleep(MS).await;
    assert_eq!(network.breaker().state(), BreakerState::HalfOpen);

    // The uploads hold all probe permits, but a half-open breaker also admits every tenth request.
    // When that request succeeds, the breaker closes, so all requests after the first 12 must
    // succeed.
    let times = network.load(1).await.await;
    assert!(times[12..].iter().all(|time| *time <= 15 * MS), "{times:?}");
}
