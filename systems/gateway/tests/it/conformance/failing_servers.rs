//! Checks two things about the default options: a broken server stops getting requests no matter
//! which clients send them, and ejecting a healthy server by mistake does little harm.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use gateway::Gateway;
use tokio::time::{Instant, sleep, timeout};

use super::ALONE;
use crate::outliers::{Server, ejections, get_from};
use crate::support::{full, gateway, request, send, send_from, upstream};

/// The time between two requests: 20 per second.
const GAP: Duration = Duration::from_millis(50);

/// The time after which a client cancels its request.
const PATIENCE: Duration = Duration::from_secs(2);

/// A traffic pattern: its name, and a function from a request's number to the client that sends it.
type Clients = (&'static str, fn(u32) -> u8);

const CLIENTS: [Clients; 4] = [
    ("one client", |_| 1),
    ("one client and a monitor", |number| if number % 600 < 10 { 2 } else { 1 }),
    ("two clients", |number| 1 + (number % 2) as u8),
    ("many clients", |number| 1 + (number % 200) as u8),
];

/// Starts a server for each entry of `upstreams`, which is a name and extra upstream options. Then
/// starts a gateway in front of these servers, with the default health checks.
async fn start(upstreams: &[(&'static str, &str)]) -> (Gateway, Vec<Arc<Server>>) {
    let mut options = "[health]\n".to_owned();
    let mut servers = Vec::new();
    for (name, more) in upstreams {
        let server = Server::start(name, false, None).await;
        options += &server.config(false, more);
        servers.push(server);
    }
    (gateway(&options, &[]).await, servers)
}

/// Breaks one of three servers with `fault`, and returns how many out of `measured` requests fail.
/// The measurement starts 5 s after the first failure.
async fn failures(fault: &'static str, client: fn(u32) -> u8, measured: usize) -> usize {
    const BEFORE_FAULT: u32 = 20;
    const SETTLING: usize = 100;

    let (gateway, servers) = start(&[("a", ""), ("b", ""), ("c", "")]).await;
    let call = async |number| {
        sleep(GAP * number).await;
        *servers[2].fault.lock() = (number >= BEFORE_FAULT).then_some(fault);

        // Send a `POST`, so that no retry can hide a failure.
        let post = request("/").method("POST").body(full("")).unwrap();
        let response = send_from([127, 0, 1, client(number)], gateway.address(), post);
        timeout(PATIENCE, response).await.is_ok_and(|response| response.status() == 200)
    };

    let results = join_all((0..3 * BEFORE_FAULT + (SETTLING + measured) as u32).map(call)).await;
    let first = results.iter().position(|is_ok| !is_ok).expect("the fault shows");
    results[first + SETTLING..][..measured].iter().filter(|is_ok| !**is_ok).count()
}

#[tokio::test]
#[ignore = "it judges time, so run it alone"]
async fn from_5_s_after_one_of_three_servers_breaks_at_most_2_percent_of_requests_fail() {
    if !testing::is_long() {
        return testing::skip("it takes a minute, and needs VOUSSOIR_LONG=1");
    }
    let _alone = ALONE.lock().await;

    let faults = ["500", "503-retry-after", "timeout", "close"];
    let cases = faults.into_iter().flat_map(|fault| CLIENTS.map(|clients| (fault, clients)));
    let failed = join_all(cases.map(async |(fault, (clients, client))| {
        let failed = failures(fault, client, 1200).await;
        println!("{fault}, {clients}: {failed} of 1200 fail");
        failed
    }));
    assert!(failed.await.iter().all(|failed| *failed <= 24));
}

#[tokio::test]
#[ignore = "it judges time, so run it alone"]
async fn an_ejection_due_to_canceled_long_polls_fails_no_request_and_ends_within_15_s() {
    let _alone = ALONE.lock().await;
    let durations: &[u32] = if testing::is_long() { &[1, 5, 15, 30] } else { &[1] };

    // Test with and without ordinary requests. Without them, each trial request that the gateway
    // sends to the ejected server is a long poll that gets canceled.
    let cases = durations.iter().flat_map(|seconds| [(*seconds, false), (*seconds, true)]);
    join_all(cases.map(async |(seconds, has_visitors)| {
        let (gateway, _servers) = start(&[("a", ""), ("standby", "priority = 1")]).await;
        let visit = async || {
            let (status, server) = get_from(2, &gateway, "/").await;
            assert_eq!(status, 200, "{server}");
            server
        };

        let polls = (0..40 * seconds).map(async |number| {
            sleep(GAP / 2 * number).await;
            if has_visitors && number % 2 == 0 {
                visit().await;
            }
            let poll = request("/").header("x-fail", "cancel").body(full("")).unwrap();
            timeout(Duration::from_millis(500), send(&gateway, poll)).await.unwrap_err();
        });
        join_all(polls).await;
        assert!(ejections(&gateway).await > 0, "the polls cause no ejection");

        let end = Instant::now();
        let mut in_a_row = 0;
        while in_a_row < 20 {
            assert!(end.elapsed() < Duration::from_secs(15), "{}", upstream(&gateway, "a").await);
            let (server, ()) = tokio::join!(visit(), sleep(GAP));
            in_a_row = if server == "a" { in_a_row + 1 } else { 0 };
        }
        println!(
            "after {seconds} s of polls, the primary has 20 requests in a row within {:.1?}",
            end.elapsed()
        );
    }))
    .await;
}
