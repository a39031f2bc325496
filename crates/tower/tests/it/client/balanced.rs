//! Load balancing over several servers.

use std::collections::HashMap;
use std::future::ready;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use http::{Request, Response};
use http_body_util::BodyExt;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tower::discover::Change;
use tower::{BoxError, Layer, Service, ServiceExt, service_fn};
use voussoir_balance::{Algorithm, Backend, Balancer};
use voussoir_core::Outcome;
use voussoir_tower::{Balanced, PolicyLayer, TrackedBody};

use super::clients::{HttpClient, clients, get, hyper, retry};
use super::server::{Reply, TestServer};

/// Returns a client that sends every request to `server`, regardless of the request's URI.
pub(super) fn to(server: &TestServer, client: HttpClient) -> HttpClient {
    let uri: http::Uri = server.url().parse().unwrap();
    HttpClient::new(client.map_request(move |mut request: Request<_>| {
        *request.uri_mut() = uri.clone();
        request
    }))
}

fn balancer(servers: &[&TestServer], client: &HttpClient) -> Balancer<HttpClient> {
    let backends = servers.iter().enumerate();
    let backends =
        backends.map(|(id, server)| Backend::new(id.to_string(), to(server, client.clone())));
    Balancer::builder(Algorithm::RoundRobin).backends(backends).build().unwrap()
}

fn retrying(
    balancer: &Balancer<HttpClient>,
) -> impl Service<
    Request<axum::body::Body>,
    Response = Response<TrackedBody<TrackedBody<axum::body::Body>>>,
    Error = voussoir_tower::RequestError,
    Future: Send,
> + Clone
+ Send
+ use<> {
    PolicyLayer::new(retry(3).build().unwrap()).layer(Balanced::new(balancer.clone()))
}

#[tokio::test]
async fn a_retry_goes_to_another_backend() {
    for (name, client) in clients() {
        let broken = TestServer::start(vec![Reply::Status(500); 100]).await;
        let resetting = TestServer::start(vec![Reply::Reset; 100]).await;
        let healthy = TestServer::start([]).await;
        let balancer = balancer(&[&broken, &resetting, &healthy], &client);

        for _ in 0..12 {
            let response = retrying(&balancer).oneshot(get("/")).await.unwrap();
            assert_eq!(response.status(), 200, "{name}");
        }

        assert_eq!(healthy.count(), 12, "{name}");
        assert!(broken.count() <= 12 && resetting.count() <= 12, "{name}");
    }
}

#[tokio::test]
async fn a_hedge_goes_to_another_backend() {
    let hanging = TestServer::start(vec![Reply::Hang; 10]).await;
    let healthy = TestServer::start([]).await;
    let balancer = balancer(&[&hanging, &healthy], &hyper());
    let hedge = super::clients::hedge();
    let client = PolicyLayer::new(hedge).layer(Balanced::new(balancer));

    for _ in 0..4 {
        assert_eq!(client.clone().oneshot(get("/")).await.unwrap().status(), 200);
    }
    assert_eq!(healthy.count(), 4);
}

/// Sends requests from eight tasks, and panics if any request fails.
async fn send_many(balancer: &Balancer<HttpClient>, requests: usize) {
    let mut tasks = JoinSet::new();
    for _ in 0..8 {
        let mut client = retrying(balancer);
        tasks.spawn(async move {
            for _ in 0..requests / 8 {
                let response = client.ready().await.unwrap().call(get("/")).await.unwrap();
                assert_eq!(response.status(), 200);
                response.into_body().collect().await.unwrap();
            }
        });
    }
    while let Some(result) = tasks.join_next().await {
        result.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_when_a_backend_dies() {
    for (_, client) in clients() {
        let mortal = TestServer::start([]).await;
        let first = TestServer::start([]).await;
        let second = TestServer::start([]).await;
        let balancer = balancer(&[&mortal, &first, &second], &client);

        let death = async {
            while mortal.count() < 50 {
                tokio::task::yield_now().await;
            }
            drop(mortal);
        };
        tokio::join!(send_many(&balancer, 800), death);
        assert!(balancer.backends().iter().all(|backend| backend.in_flight == 0));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_while_backends_are_added_and_removed_under_load() {
    let mut servers = HashMap::new();
    let permanent = TestServer::start([]).await;
    let balancer = balancer(&[&permanent], &hyper());
    let (changes, receiver) = mpsc::unbounded_channel();
    let changes_seen = stream::unfold(receiver, |mut receiver| async {
        receiver.recv().await.map(|change| (Ok::<_, std::io::Error>(change), receiver))
    });
    let follow = tokio::spawn(Balanced::new(balancer.clone()).follow(changes_seen));

    let change = async {
        for round in 0..30 {
            let key = format!("server {}", round % 4);
            let server = TestServer::start([]).await;
            if round % 3 == 2 {
                changes.send(Change::Remove(key.clone())).unwrap();
                tokio::time::sleep(Duration::from_millis(2)).await;
                servers.remove(&key);
            } else {
                changes.send(Change::Insert(key.clone(), to(&server, hyper()))).unwrap();
                tokio::time::sleep(Duration::from_millis(2)).await;
                // Replacing the entry drops the key's previous server, which stops it.
                servers.insert(key, server);
            }
        }
        drop(changes);
    };

    tokio::join!(send_many(&balancer, 800), change);
    follow.await.unwrap().unwrap();

    let mut ids: Vec<_> = balancer.backends().iter().map(|one| one.id.to_string()).collect();
    let mut expected: Vec<_> = servers.keys().cloned().chain(["0".into()]).collect();
    ids.sort();
    expected.sort();
    assert_eq!(ids, expected);
}

#[tokio::test]
async fn a_request_is_in_flight_until_its_response_body_ends_or_is_dropped() {
    let server = TestServer::start([]).await;
    let balancer = balancer(&[&server], &hyper());
    let in_flight = || balancer.backends()[0].in_flight;

    let mut response = retrying(&balancer).oneshot(get("/")).await.unwrap();
    assert_eq!(in_flight(), 1);
    while response.body_mut().frame().await.is_some() {}
    assert_eq!(in_flight(), 0);

    let response = retrying(&balancer).oneshot(get("/")).await.unwrap();
    assert_eq!(in_flight(), 1);
    drop(response);
    assert_eq!(in_flight(), 0);
}

#[tokio::test]
async fn the_caller_can_choose_the_backend() {
    let a = TestServer::start([]).await;
    let b = TestServer::start([]).await;
    let balancer = balancer(&[&a, &b], &hyper());
    let by_header = Balanced::new(balancer).pick_by(|balancer, request, tried| {
        assert!(tried.is_empty());
        balancer.pick_if(|backend| request.headers["x-backend"] == backend.id())
    });
    let by_header = PolicyLayer::new(retry(3).build().unwrap()).layer(by_header);

    for _ in 0..3 {
        let mut request = get("/");
        request.headers_mut().insert("x-backend", "1".parse().unwrap());
        by_header.clone().oneshot(request).await.unwrap();
    }

    assert_eq!((a.count(), b.count()), (0, 3));
}

#[tokio::test]
async fn an_empty_balancer_returns_a_no_backend_error() {
    let balancer = balancer(&[], &hyper());
    let error = retrying(&balancer).oneshot(get("/")).await.unwrap_err();
    assert!(error.downcast_ref::<voussoir_balance::NoBackend>().is_some(), "{error}");
}

#[tokio::test]
async fn a_failing_backend_is_ejected() {
    let broken = TestServer::start(vec![Reply::Status(500); 1_000]).await;
    let healthy = TestServer::start([]).await;
    let balancer = balancer(&[&broken, &healthy], &hyper());
    send_many(&balancer, 400).await;
    assert!(balancer.backends()[0].ejected);
    assert!(broken.count() < 100, "{}", broken.count());
}

#[tokio::test]
async fn a_reinserted_backend_stays_unhealthy_or_draining() {
    let answer =
        |name| service_fn(move |_: Request<()>| ready(Ok::<_, BoxError>(Response::new(name))));
    let backends = ["down", "draining", "up"].map(|id| Backend::new(id, answer("old")));
    let balancer = Balancer::builder(Algorithm::RoundRobin).backends(backends).build().unwrap();
    for _ in 0..3 {
        balancer.report("down", Outcome::Failure).unwrap();
    }
    balancer.drain("draining").unwrap();

    let changes =
        ["down", "draining", "up"].map(|key| Ok::<_, BoxError>(Change::Insert(key, answer(key))));
    let mut client = Balanced::new(balancer);
    client.clone().follow(stream::iter(changes)).await.unwrap();

    for _ in 0..6 {
        let response = client.call(Request::new(())).await.unwrap();
        assert_eq!(response.into_body().into_inner(), "up");
    }
}

/// A stream of changes keeps replacing the only backend. The balancer must never be without a
/// backend in between.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_request_fails_while_a_backend_is_replaced() {
    let answer = |_: Request<()>| async { Ok::<_, BoxError>(Response::new(())) };
    let client = service_fn(answer);
    let builder = Balancer::builder(Algorithm::RoundRobin);
    let balancer = builder.backend(Backend::new("a", client)).build().unwrap();
    let changes =
        stream::iter(0..20_000).map(move |_| Ok::<_, BoxError>(Change::Insert("a", client)));

    let follow = tokio::spawn(Balanced::new(balancer.clone()).follow(changes));
    let mut client = Balanced::new(balancer);
    while !follow.is_finished() {
        client.call(Request::new(())).await.unwrap();
    }
}
