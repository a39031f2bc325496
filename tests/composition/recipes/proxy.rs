//! The client stack of `examples/proxy.rs`, in front of simulated servers in paused time.

use std::error::Error;
use std::future::pending;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, Request, Response, StatusCode};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use tower::{Layer, ServiceExt, service_fn};
use voussoir::balance::{Algorithm, Backend, Balancer, Outcome};
use voussoir::breaker::{Backoff, ErrorClass, Policy, Retry};
use voussoir::tower::{Balanced, Classify, DefaultClassifier, PolicyLayer};

use crate::network::{Server, get};
use crate::service::{MS, SECOND};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

#[derive(Clone, Copy, Debug)]
enum Reply {
    Status(u16),
    Error(ErrorKind),
    /// Status 200 after this many seconds.
    Slow(u32),
    Hang,
}

async fn respond(reply: Reply) -> io::Result<Response<Body>> {
    let (status, delay) = match reply {
        Reply::Status(status) => (status, 5 * MS),
        Reply::Error(kind) => return Err(kind.into()),
        Reply::Slow(seconds) => (200, seconds * SECOND),
        Reply::Hang => pending().await,
    };
    sleep(delay).await;
    Ok(Response::builder().status(status).body(Body::empty()).unwrap())
}

/// Returns a balancer for two servers with these replies, and a counter of the requests that they
/// get.
fn servers(replies: [Reply; 2]) -> (Balancer<Server>, Arc<AtomicU32>) {
    let requests = Arc::new(AtomicU32::new(0));
    let backends = (0..).zip(replies).map(|(id, reply)| {
        let requests = Arc::clone(&requests);
        let server = service_fn(move |_| {
            requests.fetch_add(1, Relaxed);
            respond(reply)
        });
        Backend::new(format!("{id}"), Server::new(server))
    });
    let balancer = Balancer::builder(Algorithm::LeastConnections).backends(backends);
    (balancer.build().unwrap(), requests)
}

#[expect(
    clippy::items_after_statements,
    reason = "the macro first compares the code with the example"
)]
fn proxy() -> Result<PolicyLayer> {
    as_shown_in! { "examples/proxy.rs":
        struct OnlyErrors;

        impl Classify for OnlyErrors {
            fn response(&self, _: StatusCode, _: &HeaderMap) -> Option<ErrorClass> {
                None
            }

            fn error(&self, error: &(dyn Error + 'static)) -> ErrorClass {
                match DefaultClassifier.error(error) {
                    ErrorClass::TimedOut => ErrorClass::Permanent,
                    class => class,
                }
            }
        }
    }
    as_shown_in! { "examples/proxy.rs":
        let policy = Policy::builder()
            .timeout(Duration::from_mins(1))
            .retry(Retry::new(Backoff::exponential(Duration::from_millis(10)).jitter()))
            .build()?;
        let policy = PolicyLayer::new(policy).idempotent(|request| request.method.is_idempotent());
    }
    Ok(policy.classify(OnlyErrors))
}

async fn is_served(
    layer: &PolicyLayer,
    servers: &Balancer<Server>,
    request: Request<Body>,
) -> bool {
    let response = layer.layer(Balanced::new(servers.clone())).oneshot(request).await;
    response.is_ok_and(|response| response.status() == 200)
}

#[tokio::test(start_paused = true)]
async fn the_proxy_does_not_retry_after_a_response_a_timeout_or_a_reset_during_a_post() -> Result<()>
{
    let usual = Policy::builder().timeout(60 * SECOND).attempt_timeout(10 * SECOND);
    let usual = usual.retry(Retry::default());
    let keyed_post: fn() -> Request<Body> =
        || Request::post("/").header("idempotency-key", "1").body(Body::empty()).unwrap();

    for (reply, request) in [
        (Reply::Error(ErrorKind::ConnectionReset), keyed_post),
        (Reply::Error(ErrorKind::TimedOut), || get("/")),
        (Reply::Slow(30), || get("/")),
        (Reply::Status(429), || get("/")),
        (Reply::Status(500), || get("/")),
    ] {
        for (layer, expected) in [(proxy()?, 1), (PolicyLayer::new(usual.clone().build()?), 3)] {
            let (servers, requests) = servers([reply; 2]);
            is_served(&layer, &servers, request()).await;
            assert_eq!(requests.load(Relaxed), expected, "{reply:?}");
        }
    }
    Ok(())
}

/// Sends 60 requests, one every 500 ms, starting 10 s after the first server has failed. Returns
/// how many of them fail.
async fn failed_requests(layer: &PolicyLayer, fault: Reply, checks_health: bool) -> usize {
    let (servers, _) = servers([fault, Reply::Status(200)]);

    let balancer = servers.clone();
    let health_checks = async move {
        loop {
            let outcome = match timeout(SECOND, respond(fault)).await {
                Ok(Ok(response)) if !response.status().is_server_error() => Outcome::Success,
                _ => Outcome::Failure,
            };
            balancer.report("0", outcome).unwrap();
            sleep(SECOND).await;
        }
    };
    if checks_health {
        tokio::spawn(health_checks);
    }

    let send = async |index: u32| {
        sleep(10 * SECOND + index * 500 * MS).await;
        is_served(layer, &servers, get("/")).await
    };
    join_all((0..60).map(send)).await.into_iter().filter(|is_ok| !is_ok).count()
}

#[tokio::test(start_paused = true)]
async fn health_checks_keep_requests_away_from_a_server_that_hangs_or_returns_500() -> Result<()> {
    for fault in [Reply::Status(500), Reply::Hang] {
        assert_eq!(failed_requests(&proxy()?, fault, true).await, 0, "{fault:?}");

        // Without health checks, some requests fail, but the balancer still soon avoids the server.
        let failed = failed_requests(&proxy()?, fault, false).await;
        assert!((1..=12).contains(&failed), "{fault:?}: {failed}");
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_retry_hides_a_dead_server_before_any_health_check_has_noticed_it() -> Result<()> {
    let without_retries = PolicyLayer::new(Policy::builder().timeout(60 * SECOND).build()?);

    for fault in [ErrorKind::ConnectionRefused, ErrorKind::ConnectionReset].map(Reply::Error) {
        assert_eq!(failed_requests(&proxy()?, fault, false).await, 0, "{fault:?}");
        assert!(failed_requests(&without_retries, fault, false).await > 0, "{fault:?}");
    }
    Ok(())
}
