//! Failing servers in a simulated network. Run with `--nocapture` to see the measurements.

use std::future::pending;
use std::io;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, Response};
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use test_support::size;
use tokio::time::{sleep, timeout};
use tower::Layer;
use voussoir::balance::Algorithm;
use voussoir::breaker::{BreakerState, Bulkhead, Policy};
use voussoir::tower::BulkheadLayer;

use crate::network::Condition::{
    self, BreaksBodies, Dead, Fails, FailsInTrailers, Hangs, Refuses, Slow, Well,
};
use crate::network::{Network, Server, get, server, trickle};
use crate::service::{MS, SECOND};
use crate::traffic::{Phase, get_root, grpc};

fn percent_over(limit: Duration, times: &[Duration]) -> f64 {
    100.0 * times.iter().filter(|time| **time > limit).count() as f64 / times.len() as f64
}

/// Returns the setups to test, each as the number of bad servers, the total number of servers, and
/// whether the client hedges.
fn setups() -> impl Iterator<Item = (usize, usize, bool)> {
    let all = [(2, 5, false), (1, 3, true), (1, 3, false), (2, 5, true)];
    all.into_iter().take(size(2, 4))
}

/// Puts one of three servers, or two of five, into `condition`, waits 2 s, and then measures for a
/// minute. Asserts that at most 1% of the requests in that minute fail, and at most 2% are slow.
async fn assert_hardly_noticed(condition: Condition) {
    for &algorithm in Algorithm::ALL {
        for (bad, servers, hedges) in setups() {
            let network = Network::new(servers, algorithm, hedges);
            drop(network.load(2).await);

            network.set(bad, condition);
            drop(network.load(2).await);
            let times = network.load(60).await.await;

            let failed = percent_over(1_100 * MS, &times);
            let slow = percent_over(500 * MS, &times);
            println!(
                "{condition:?}, {bad} of {servers}, {algorithm}, hedges {hedges}: \
                 {failed:.2}% failed, {slow:.2}% slow"
            );
            assert!(failed <= 1.0 && slow <= 2.0);
            assert!(network.balancer.backends().iter().all(|backend| backend.in_flight == 0));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn clients_hardly_notice_dead_and_failing_servers() {
    assert_hardly_noticed(Dead).await;
    assert_hardly_noticed(Fails).await;
}

#[tokio::test(start_paused = true)]
async fn clients_hardly_notice_servers_that_hang() {
    assert_hardly_noticed(Hangs).await;
}

#[tokio::test(start_paused = true)]
async fn clients_hardly_notice_slow_servers() {
    assert_hardly_noticed(Slow(300)).await;
    assert_hardly_noticed(Slow(1_500)).await;
}

#[tokio::test(start_paused = true)]
async fn clients_hardly_notice_servers_that_answer_503() {
    assert_hardly_noticed(Refuses).await;
}

#[tokio::test(start_paused = true)]
async fn clients_hardly_notice_servers_that_fail_after_the_headers() {
    assert_hardly_noticed(BreaksBodies).await;
    assert_hardly_noticed(FailsInTrailers).await;
}

#[tokio::test(start_paused = true)]
async fn servers_that_come_back_get_requests_again() {
    for &algorithm in Algorithm::ALL {
        for (bad, servers, hedges) in setups() {
            let network = Network::new(servers, algorithm, hedges);
            network.set(bad, Hangs);
            drop(network.load(5).await);

            network.set(bad, Well);
            let before = network.balancer.backends()[0].calls;
            assert!(network.load(70).await.await.iter().all(|time| *time < 20 * MS), "{algorithm}");

            let calls = network.balancer.backends()[0].calls - before;
            assert!(calls >= 100, "{algorithm}: {calls} calls");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_failures_on_one_of_three_servers_does_not_open_the_breaker() {
    let network = Network::new(3, Algorithm::RoundRobin, false);
    network.set(1, Hangs);
    let times = join_all((0..300).map(|_| network.clone().time(get("/")))).await;
    assert!(times.iter().all(|time| *time < 1_100 * MS));
}

#[tokio::test(start_paused = true)]
async fn after_a_total_outage_a_stream_closes_the_breaker_before_the_stream_ends() {
    for condition in [Dead, Hangs, BreaksBodies, FailsInTrailers] {
        let network = Network::new(3, Algorithm::LeastConnections, false);
        network.set(3, condition);
        network.load(2).await.await;
        assert_ne!(network.breaker().state(), BreakerState::Closed, "{condition:?}");
        network.set(3, Well);
        sleep(5 * SECOND).await;
        tokio::spawn(network.clone().time(get("/stream")));
        sleep(300 * MS).await;
        assert_eq!(network.breaker().state(), BreakerState::Closed, "{condition:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_breaker_counts_a_broken_body_as_a_failure_and_a_long_running_stream_as_a_success() {
    let network = Network::new(1, Algorithm::RoundRobin, false);
    let counts = || (network.breaker().stats().calls, network.breaker().stats().failures);

    network.set(1, BreaksBodies);
    network.clone().time(get("/")).await;
    assert_eq!(counts(), (1, 1));

    let stream = tokio::spawn(network.clone().time(get("/stream")));
    sleep(250 * MS).await;
    assert_eq!(counts(), (1, 1));

    sleep(20 * MS).await;
    assert_eq!(counts(), (2, 1));

    stream.await.unwrap();
    assert_eq!(counts(), (1, 1), "the others have left the window");
}

#[tokio::test(start_paused = true)]
async fn servers_with_a_full_bulkhead_get_far_less_than_their_share_of_requests() {
    let full = |_| async { unreachable!("the bulkhead has no permits") };
    let refusing =
        Server::new(BulkheadLayer::new(Bulkhead::builder(0).build()).layer(server(full)));
    let working = server(|_| async {
        sleep(100 * MS).await;
        Response::default()
    });

    for &algorithm in Algorithm::ALL {
        let servers = (0..20).map(|id| if id % 7 == 0 { &refusing } else { &working }).cloned();
        let policy = Policy::builder().timeout(30 * SECOND).attempt_timeout(SECOND);
        let network = Network::with_servers(servers, algorithm, policy);

        let traffic = Phase { seconds: 10, per_second: 1_000 };
        let [failed] = network.failed_percent([traffic], get_root).await;

        let asked = network.balancer.backends()[0].calls;
        println!("3 of 20 refuse, {algorithm}: {failed:.2}% failed, one was asked {asked} times");
        assert!(failed == 0.0, "{algorithm}");
        assert!(asked <= 50, "{algorithm}: its share of 10,000 requests would be 500");
    }
}

/// The calls are bidirectional streams, as in gRPC. Each lasts 30 s, and its request stream stays
/// open.
#[tokio::test(start_paused = true)]
async fn open_request_streams_do_not_hide_a_server_that_hangs() {
    let servers = [true, false, false].map(|hangs| {
        server(move |request| async move {
            // Read the upload in the background, as an HTTP client's connection would.
            let upload = to_bytes(Body::new(request.into_body()), usize::MAX);
            tokio::spawn(timeout(30 * SECOND, upload));

            if hangs {
                pending::<()>().await;
            }
            sleep(5 * MS).await;
            Response::new(trickle(0, 30 * SECOND, false))
        })
    });
    let network = Network::recommended(servers);
    let open_stream = || {
        let messages = stream::iter([io::Result::Ok("hello")]).chain(stream::pending());
        grpc(Body::from_stream(messages))
    };

    let phases = [60, 540].map(|seconds| Phase { seconds, per_second: 5 });
    let [first_minute, later] = network.failed_percent(phases, open_stream).await;

    println!("open request streams: {first_minute:.2}%, and then {later:.2}% failed");
    // The only failures are the five streams that get the hanging server ejected, and then the
    // balancer's probes of that server. The probes slow down to one per 10 s, which is 2% of the
    // calls.
    assert!(first_minute <= 5.0);
    assert!(later < 2.5);
}

#[tokio::test(start_paused = true)]
async fn a_hedge_does_not_hide_a_slow_server_from_peak_ewma() {
    let network = Network::new(3, Algorithm::PeakEwma, true);
    network.load(5).await.await;
    network.set(1, Slow(300));
    let before = network.balancer.backends()[0].calls;
    for _ in 0..500 {
        network.clone().time(get("/")).await;
    }
    let calls = network.balancer.backends()[0].calls - before;
    assert!(calls <= 10, "{calls}");
}

#[tokio::test(start_paused = true)]
async fn a_hanging_server_is_ejected_even_if_clients_cancel_early() {
    for slow_successes in [0, 3] {
        let network = Network::new(3, Algorithm::RoundRobin, false);
        join_all((0..slow_successes).map(|_| network.clone().time(get("/slow")))).await;
        network.set(1, Hangs);
        for _ in 0..200 {
            tokio::spawn(timeout(250 * MS, network.clone().time(get("/"))));
            sleep(10 * MS).await;
        }
        assert!(network.balancer.backends()[0].ejected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_answers_posts_with_503_is_ejected_unless_all_servers_do_so() {
    for refusing in [1, 3] {
        let network = Network::new(3, Algorithm::RoundRobin, false);
        network.set(refusing, Refuses);
        for _ in 0..60 {
            network.clone().time(Request::post("/").body(Body::empty()).unwrap()).await;
        }
        assert_eq!(
            network.balancer.backends().iter().any(|backend| backend.ejected),
            refusing == 1
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_answers_503_does_not_keep_the_breaker_closed_while_others_hang() {
    let network = Network::new(3, Algorithm::RoundRobin, false);
    network.set(3, Refuses);
    network.set(2, Hangs);
    network.load(2).await.await;
    assert_ne!(network.breaker().state(), BreakerState::Closed);
}

#[tokio::test(start_paused = true)]
async fn the_error_names_the_failed_attempts_http_status_if_the_breaker_blocks_the_retry() {
    let network = Network::new(1, Algorithm::RoundRobin, false);
    network.set(1, Fails);
    let (result, ()) =
        tokio::join!(biased; network.clone().send(get("/")), async { network.breaker().isolate() });
    assert!(result.unwrap_err().to_string().contains("status 500"));
}
