//! Simulated servers in tokio's paused time, behind the client stack that the documentation of
//! `Balanced` recommends.

use std::future::pending;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderMap, HeaderName, Request, Response};
use futures_util::{FutureExt, stream};
use http_body_util::BodyExt;
use tokio::time::{Instant, sleep};
use tower::util::BoxCloneSyncService;
use tower::{Layer, ServiceExt, service_fn};
use voussoir::balance::{Algorithm, Backend, Balancer};
use voussoir::breaker::{Backoff, CircuitBreaker, Hedge, Policy, PolicyBuilder, Retry};
use voussoir::tower::{Balanced, Layered, PolicyLayer, ReplayBody, RequestError};
use voussoir_core::internal::Random;

use crate::service::{MS, SECOND};

/// The header that tells a server its timeout in milliseconds, which includes the time for the
/// upload. Without the header, the timeout is 10 s.
const TIMEOUT: HeaderName = HeaderName::from_static("x-timeout-ms");

/// The behavior of a server.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Condition {
    /// Answers after 5 to 15 ms. The page `/slow` takes 300 ms, `/stuck` never answers, `/bug`
    /// fails, and `/stream` sends a body for a minute.
    Well,
    Dead,
    Fails,
    Hangs,
    /// Takes this many milliseconds longer to answer.
    Slow(u32),
    Refuses,
    BreaksBodies,
    BreaksHalfOfBodies,
    FailsInTrailers,
}

pub(crate) type Server = BoxCloneSyncService<Request<ReplayBody<Body>>, Response<Body>, io::Error>;

#[derive(Clone)]
pub(crate) struct Network {
    conditions: Arc<Mutex<Vec<Condition>>>,
    pub(crate) balancer: Balancer<Server>,
    policy: Policy,
    client: Layered<PolicyLayer, Balanced<Server>>,
}

impl Network {
    pub(crate) fn new(servers: usize, algorithm: Algorithm, hedges: bool) -> Self {
        let policy = Policy::builder().timeout(30 * SECOND).attempt_timeout(SECOND);
        let policy = if hedges { policy.hedge(Hedge::new(30 * MS)) } else { policy };
        Self::with_policy(servers, algorithm, policy)
    }

    /// Creates a network of simulated servers. Its client uses `policy`, with retries and a breaker
    /// added.
    pub(crate) fn with_policy(servers: usize, algorithm: Algorithm, policy: PolicyBuilder) -> Self {
        let conditions = Arc::new(Mutex::new(vec![Condition::Well; servers]));
        let servers = (0..servers).map(|index| {
            let conditions = Arc::clone(&conditions);
            Server::new(service_fn(move |request| {
                serve(conditions.lock().unwrap()[index], request)
            }))
        });

        let network = Self::with_servers(servers, algorithm, policy);
        Self { conditions, ..network }
    }

    /// Creates a network of the given servers, with the client stack that the documentation of
    /// `Balanced` recommends.
    pub(crate) fn recommended(servers: impl IntoIterator<Item = Server>) -> Self {
        let policy = Policy::builder().timeout(30 * SECOND).attempt_timeout(SECOND);
        Self::with_servers(servers, Algorithm::LeastConnections, policy)
    }

    /// Creates a network of the given servers. Its client uses `policy`, with retries and a breaker
    /// added.
    pub(crate) fn with_servers(
        servers: impl IntoIterator<Item = Server>,
        algorithm: Algorithm,
        policy: PolicyBuilder,
    ) -> Self {
        Self::build(servers, algorithm, policy.retry(retry()).breaker(CircuitBreaker::builder()))
    }

    /// Creates a network whose client uses `policy` unchanged. It also reseeds the random
    /// generators, so that each network gets the same random numbers.
    pub(crate) fn build(
        servers: impl IntoIterator<Item = Server>,
        algorithm: Algorithm,
        policy: PolicyBuilder,
    ) -> Self {
        let seed = test_support::seed();
        fastrand::seed(seed);
        Random::seed_thread(seed);

        let backends = (0..).zip(servers).map(|(id, server)| Backend::new(format!("{id}"), server));
        let balancer = Balancer::builder(algorithm).backends(backends).build().unwrap();
        let policy = policy.build().unwrap();

        let layer = PolicyLayer::new(policy.clone()).timeout_header(TIMEOUT);
        let client = layer.layer(Balanced::new(balancer.clone()));
        Self { conditions: Arc::default(), balancer, policy, client }
    }

    pub(crate) fn breaker(&self) -> &CircuitBreaker {
        self.policy.breaker().unwrap()
    }

    /// Puts the first `servers` servers into this condition.
    pub(crate) fn set(&self, servers: usize, condition: Condition) {
        self.conditions.lock().unwrap()[..servers].fill(condition);
    }

    pub(crate) async fn send(self, request: Request<Body>) -> Result<Response<Body>, RequestError> {
        Ok(self.client.oneshot(request).await?.map(Body::new))
    }

    /// Returns the time until the end of the response, or `Duration::MAX` if the request fails.
    pub(crate) async fn time(self, request: Request<Body>) -> Duration {
        let start = Instant::now();
        match self.send(request).await {
            Ok(response)
                if response.status() == 200 && !response.headers().contains_key("grpc-status") =>
            {
                match response.into_body().collect().await {
                    Ok(body) if body.trailers().is_none() => start.elapsed(),
                    _ => Duration::MAX,
                }
            }
            _ => Duration::MAX,
        }
    }

    /// Starts 100 requests per second for `seconds`, without waiting for them. Await the returned
    /// future to get their latencies.
    pub(crate) async fn load(&self, seconds: u32) -> impl Future<Output = Vec<Duration>> + use<> {
        let mut requests = Vec::new();
        for _ in 0..100 * seconds {
            requests.push(tokio::spawn(self.clone().time(get("/"))));
            sleep(10 * MS).await;
        }
        async { futures_util::future::try_join_all(requests).await.unwrap() }
    }
}

pub(crate) fn retry() -> Retry {
    Retry::new(Backoff::exponential(50 * MS).jitter())
}

/// Returns a server that answers with this function.
pub(crate) fn server<F>(
    answer: impl Fn(Request<ReplayBody<Body>>) -> F + Clone + Send + Sync + 'static,
) -> Server
where
    F: Future<Output = Response<Body>> + Send + 'static,
{
    Server::new(service_fn(move |request| answer(request).map(Ok)))
}

pub(crate) fn get(path: &str) -> Request<Body> {
    Request::get(path).body(Body::empty()).unwrap()
}

/// Returns a body that pauses before each part. After the last part and one more pause, the body
/// ends, or fails if `breaks` is set.
pub(crate) fn trickle(parts: u32, pause: Duration, breaks: bool) -> Body {
    Body::from_stream(stream::unfold(0, move |sent| async move {
        sleep(pause).await;
        let part = if sent < parts {
            Ok(Bytes::from("part"))
        } else {
            Err(io::Error::from(ErrorKind::ConnectionReset))
        };
        (sent < parts || breaks).then_some((part, sent + 1))
    }))
}

async fn serve(
    condition: Condition,
    request: Request<ReplayBody<Body>>,
) -> io::Result<Response<Body>> {
    let status = |status| {
        let response = Response::builder().status(status);
        let response = if status == 503 { response.header("retry-after", 1) } else { response };
        Ok(response.body(Body::empty()).unwrap())
    };
    match condition {
        Condition::Dead => return Err(ErrorKind::ConnectionRefused.into()),
        Condition::Fails => return status(500),
        Condition::Refuses => return status(503),
        Condition::Hangs => pending().await,
        Condition::Slow(millis) => sleep(millis * MS).await,
        _ => {}
    }
    match request.uri().path() {
        "/bug" => return status(500),
        "/stuck" => pending().await,
        _ => {}
    }

    let start = Instant::now();
    let (head, body) = request.into_parts();
    to_bytes(Body::new(body), usize::MAX).await.map_err(io::Error::other)?;

    let needed = if head.uri == "/slow" { 300 } else { fastrand::u32(5..=15) };
    let allowed: u32 =
        head.headers.get(TIMEOUT).map_or(10_000, |value| value.to_str().unwrap().parse().unwrap());
    let allowed = allowed.saturating_sub(start.elapsed().as_millis() as u32);
    if needed >= allowed {
        sleep(allowed.saturating_sub(1) * MS).await;
        return status(504);
    }
    sleep(needed * MS).await;

    let breaks = condition == Condition::BreaksBodies
        || (condition == Condition::BreaksHalfOfBodies && fastrand::bool());
    Ok(Response::new(match condition {
        Condition::FailsInTrailers => {
            let trailers =
                HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), 13.into())]);
            Body::new(Body::from("message").with_trailers(async { Some(Ok(trailers)) }))
        }
        _ if head.uri == "/stream" => trickle(2, 20 * SECOND, breaks),
        _ if breaks => trickle(1, MS, breaks),
        _ => Body::from("hello"),
    }))
}
