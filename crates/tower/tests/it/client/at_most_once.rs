//! A seeded search for a `POST` that runs twice. Unlike in `proof`, many requests share the
//! connections, and the server ends those at random moments.

mod server;

use std::io;
use std::time::Duration;

use axum::body::Body;
use fastrand::Rng;
use futures_util::{StreamExt, stream};
use http::Request;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::transport::Endpoint;
use tower::{Layer, ServiceExt};
use voussoir_tower::{PolicyLayer, ReplayBody, ReqwestService};

use self::server::{Server, path, pause};
use super::clients::{HttpClient, boxed, retry};

const SEEDS: u64 = 100;
const REQUESTS: u16 = 12;

/// Returns an empty body, a body in memory, or a slow stream.
fn body(random: &mut Rng) -> Body {
    let parts = stream::iter([pause(random), pause(random)]).then(async |pause| {
        sleep(pause).await;
        io::Result::Ok("a part")
    });
    match random.u8(..3) {
        0 => Body::empty(),
        1 => "one book".into(),
        _ => Body::from_stream(parts),
    }
}

async fn search(is_http2: bool, client: impl Fn(&str) -> HttpClient) {
    // Paused time does not wait for sockets, so keep it from jumping to the policy's timeout.
    let clock = tokio::spawn(async {
        loop {
            sleep(Duration::from_millis(1)).await;
        }
    });

    let mut successes = 0;
    for seed in 0..SEEDS {
        let mut random = Rng::with_seed(seed);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let server = Server::default();
        let task = tokio::spawn(server.clone().accept(listener, is_http2, random.fork()));
        let client = PolicyLayer::new(retry(3).build().unwrap()).layer(client(&url));

        let mut calls = JoinSet::new();
        for number in 0..REQUESTS {
            let request = Request::post(url.clone() + &path(number)).body(body(&mut random));
            calls.spawn(client.clone().oneshot(request.unwrap()));
            sleep(pause(&mut random) / 4).await;
        }
        successes += calls.join_all().await.into_iter().flatten().count() as u64;
        task.abort();

        let runs = server.runs.lock();
        assert!(runs.values().all(|&runs| runs == 1), "seed {seed}: {runs:?}");
    }

    clock.abort();
    let calls = SEEDS * u64::from(REQUESTS);
    assert!((calls / 4..calls).contains(&successes), "{successes} of {calls} calls succeeded");
}

#[tokio::test(start_paused = true)]
async fn no_post_runs_twice_with_hyper() {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    for is_http2 in [false, true] {
        let mut builder = Client::builder(TokioExecutor::new());
        builder.http2_only(is_http2);
        search(is_http2, |_| boxed(builder.build(connector.clone()))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_post_runs_twice_with_reqwest() {
    for is_http2 in [false, true] {
        let builder = reqwest::Client::builder().no_proxy();
        let builder = if is_http2 { builder.http2_prior_knowledge() } else { builder };
        let client = builder.build().unwrap();
        search(is_http2, |_| boxed(ReqwestService::new(client.clone()))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_post_runs_twice_with_tonic() {
    search(true, |url| {
        let channel = Endpoint::from_shared(url.to_owned()).unwrap().connect_lazy();
        boxed(channel.map_request(|it: Request<ReplayBody<Body>>| it.map(tonic::body::Body::new)))
    })
    .await;
}
