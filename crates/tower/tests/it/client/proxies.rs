//! Sends payments with hyper, reqwest, and tonic through nginx and HAProxy, and counts how often
//! each payment runs. Only the long run has these tests.

mod backend;
mod caller;
mod network;

use std::future::ready;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use test_support::is_long_run;
use tokio::time::{sleep, timeout};

use self::backend::{Backend, Ledger};
use self::caller::{Caller, Client};
use self::network::Network;
use crate::proxy::Proxy;

const CALLERS: usize = 16;
const CALLS: usize = 1200;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Program {
    Nginx,
    Haproxy,
}

/// Two backends behind a proxy.
struct Service {
    ledger: Ledger,
    backends: Vec<Backend>,
    proxy: Proxy,
}

impl Service {
    async fn start(program: Program, client: Client) -> Option<Self> {
        let ledger = Ledger::default();
        let backends = vec![Backend::start(&ledger), Backend::start(&ledger)];
        let proxy = match program {
            Program::Nginx => nginx(&backends, client).await?,
            Program::Haproxy => haproxy(&backends, client).await?,
        };
        Some(Self { ledger, backends, proxy })
    }
}

/// Starts an nginx that replaces each connection after 70 requests instead of its usual 1,000.
async fn nginx(backends: &[Backend], client: Client) -> Option<Proxy> {
    let version = if client.is_http2() { "http2" } else { "" };
    let pass = if client == Client::Tonic { "grpc_pass grpc" } else { "proxy_pass http" };
    let config = |address| {
        format!(
            "upstream backends {{ server {}; server {}; keepalive 64; }}
             server {{
                 listen {address} {version};
                 keepalive_requests 70;
                 proxy_http_version 1.1;
                 proxy_set_header Connection '';
                 location / {{ {pass}://backends; }}
             }}",
            backends[0].address, backends[1].address
        )
    };
    Proxy::nginx(config).await
}

async fn haproxy(backends: &[Backend], client: Client) -> Option<Proxy> {
    let protocol = if client == Client::Tonic { "proto h2" } else { "" };
    let lines = format!(
        "balance roundrobin
         option redispatch 1
         server first {} {protocol}
         server second {} {protocol}",
        backends[0].address, backends[1].address
    );
    Proxy::haproxy(&lines).await
}

/// Returns each client with each proxy, or nothing outside the long run.
fn scenes() -> Vec<(Program, Client)> {
    if !is_long_run() {
        test_support::report_skipped_test("calls through real proxies need VOUSSOIR_LONG=1");
        return Vec::new();
    }
    let with_clients = |program| Client::ALL.map(|client| (program, client));
    [Program::Nginx, Program::Haproxy].map(with_clients).concat()
}

/// Crashes a backend after it has made its payments, but before it has answered. Returns how many
/// payments ran twice.
async fn crash(mut service: Service, caller: &Caller) -> usize {
    let ledger = &service.ledger;
    let pay = |round: usize| join_all((0..CALLERS).map(move |id| caller.pay(round * CALLERS + id)));

    // Open all connections first. HAProxy sends `REFUSED_STREAM` only if it has reused one.
    ledger.hold_responses(true);
    let (results, ()) = tokio::join!(pay(0), async {
        ledger.wait_for(CALLERS).await;
        ledger.hold_responses(false);
    });
    assert!(results.iter().all(Result::is_ok), "{results:?}");

    ledger.hold_responses(true);
    let (results, ()) = tokio::join!(pay(1), async {
        ledger.wait_for(2 * CALLERS).await;
        drop(service.backends.pop());
        ledger.hold_responses(false);
    });
    assert!(results.iter().any(Result::is_err) || ledger.repeats() > 0, "the crash hit no call");
    ledger.repeats()
}

#[tokio::test]
async fn no_payment_runs_twice_if_a_backend_crashes() {
    for (program, client) in scenes() {
        let Some(service) = Service::start(program, client).await else { continue };
        let caller = Caller::with_layer(client, service.proxy.address);

        assert_eq!(crash(service, &caller).await, 0, "{client:?} through {program:?}");
    }
}

/// Makes `CALLS` payments with the ids from `first` on, and returns how many of them fail.
async fn count_failures(caller: &Caller, first: usize) -> usize {
    let calls = stream::iter(first..first + CALLS).map(async |id| {
        sleep(Duration::from_millis(fastrand::u64(..10))).await;
        caller.pay(id).await
    });
    let failures = calls.buffer_unordered(CALLERS).filter(|result| ready(result.is_err())).count();
    timeout(Duration::from_mins(5), failures).await.expect("a call hangs")
}

/// Reloads HAProxy eight times while the payments arrive, which makes it replace its connections.
async fn reload_repeatedly(service: &Service) {
    for number in 1..=8 {
        service.ledger.wait_for(number * CALLS / 5).await;
        service.proxy.signal("USR2");
    }
}

#[tokio::test]
async fn rotating_connections_fail_no_more_calls_with_the_layer() {
    for (program, client) in scenes() {
        let Some(service) = Service::start(program, client).await else { continue };
        let network = Network::to(service.proxy.address).await;
        let bare = Caller::bare(client, network.address);
        let layered = Caller::with_layer(client, network.address);

        // Use both clients at the same time, so that reloads and a busy machine affect them alike.
        let (bare, layered, ()) =
            tokio::join!(count_failures(&bare, 0), count_failures(&layered, CALLS), async {
                if program == Program::Haproxy {
                    reload_repeatedly(&service).await;
                }
            });
        println!("{client:?} through {program:?}: {layered} fail, and {bare} without the layer");

        assert!(network.closed_by_server() > 0, "no connection was replaced");
        assert_eq!(service.ledger.repeats(), 0);
        if program == Program::Nginx && client.is_http2() {
            // nginx proves with `GOAWAY` which calls did not run, so the layer can retry them.
            assert!(layered < bare);
        } else {
            // One reload can hit all of a client's callers together, so allow for three of those.
            assert!(layered <= bare + 3 * CALLERS);
        }
    }
}
