//! One request for all callers that need the same response.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::http::header::CACHE_CONTROL;
use axum::middleware::{Next, from_fn};
use axum::routing::get;
use futures_util::future::join_all;
use http::{Method, StatusCode};
use http_body_util::{BodyExt, Empty};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};
use voussoir_tower::CacheLayer;

use super::origin::{Origin, Reply, read, reply};

const CALLERS: usize = 200;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn callers_on_20_connections_cause_one_load() {
    let loads = Arc::new(AtomicUsize::new(0));
    let arrivals = watch::Sender::new(0);
    let (count, everybody) = (Arc::clone(&loads), arrivals.subscribe());
    let handler = move || {
        count.fetch_add(1, Ordering::SeqCst);
        let mut everybody = everybody.clone();
        async move {
            everybody.wait_for(|arrived| *arrived == CALLERS).await.unwrap();
            ([(CACHE_CONTROL, "max-age=60")], "hello")
        }
    };
    let app = Router::new()
        .route("/", get(handler))
        .layer(CacheLayer::new(1 << 20).unwrap())
        .layer(from_fn(move |request: Request, next: Next| {
            arrivals.send_modify(|arrived| *arrived += 1);
            next.run(request)
        }));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url: http::Uri = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
    let server = tokio::spawn(async move { axum::serve(listener, app).await });

    // An HTTP/2 client sends all its requests on one connection.
    let clients: Vec<Client<_, Empty<bytes::Bytes>>> = (0..20)
        .map(|_| Client::builder(TokioExecutor::new()).http2_only(true).build_http())
        .collect();
    let bodies = join_all((0..CALLERS).map(|caller| {
        let response = clients[caller % clients.len()].get(url.clone());
        tokio::spawn(async { response.await.unwrap().into_body().collect().await.unwrap() })
    }));
    for body in bodies.await {
        assert_eq!(body.unwrap().to_bytes(), "hello");
    }
    assert_eq!(loads.load(Ordering::SeqCst), 1);
    server.abort();
}

/// Sends 200 requests at once. Returns the number of responses with status 200, and the time it took.
async fn storm(origin: &Origin, headers: &str) -> (usize, Duration) {
    let began = Instant::now();
    let all = (0..CALLERS).map(|_| origin.send(Method::GET, "http://api.example/", headers));
    let all = join_all(all).await;
    let good = all.iter().flatten().filter(|response| response.status() == 200).count();
    (good, began.elapsed())
}

async fn slowly(reply: Reply) -> Reply {
    sleep(Duration::from_secs(5)).await;
    reply
}

#[tokio::test(start_paused = true)]
async fn a_failed_load_delays_nobody_twice() {
    for is_error in [true, false] {
        let failure = move || if is_error { Err("down") } else { Ok(reply(500, "", "")) };
        let origin = Origin::new(move |_, _| slowly(failure()));
        assert_eq!(storm(&origin, "").await, (0, Duration::from_secs(5)));
        assert_eq!(origin.calls(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn callers_learn_when_to_return_after_a_failed_load() {
    let origin = Origin::new(|_, _| slowly(Err("down")));
    let (first, second) = tokio::join!(
        origin.send(Method::GET, "http://api.example/", ""),
        origin.send(Method::GET, "http://api.example/", "")
    );
    assert_eq!(first.unwrap_err(), "down");
    let second = read(second.unwrap()).await;
    assert_eq!(second.status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(second.header("retry-after"), "1");
}

#[tokio::test(start_paused = true)]
async fn callers_that_demand_a_new_response_share_one_load() {
    let origin = Origin::new(|_, _| slowly(Ok(reply(200, "cache-control: max-age=60", ""))));
    assert_eq!(storm(&origin, "").await, (CALLERS, Duration::from_secs(5)));
    let new = "cache-control: no-cache";
    assert_eq!(storm(&origin, new).await, (CALLERS, Duration::from_secs(5)));
    assert_eq!(origin.calls(), 2);
}

#[tokio::test(start_paused = true)]
async fn callers_of_an_unshared_response_wait_only_for_the_first() {
    let origin = Origin::new(|_, _| slowly(Ok(reply(200, "cache-control: private", ""))));
    assert_eq!(storm(&origin, "").await, (CALLERS, Duration::from_secs(10)));
    assert_eq!(storm(&origin, "").await, (CALLERS, Duration::from_secs(5)));
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_does_not_stop_the_others() {
    let origin = Origin::new(|_, _| slowly(Ok(reply(200, "cache-control: max-age=60", "a"))));
    let impatient = timeout(Duration::from_secs(1), origin.get(""));
    let (impatient, others) = tokio::join!(impatient, storm(&origin, ""));
    assert!(impatient.is_err());
    assert_eq!(others, (CALLERS, Duration::from_secs(6)));
    assert_eq!(origin.calls(), 2);
}

#[tokio::test(start_paused = true)]
async fn http1_and_http2_clients_share_responses() {
    let origin = Origin::new(|_, _| async { Ok(reply(200, "cache-control: max-age=60", "")) });
    // HTTP/2 servers find the host in the URL.
    origin.get_url("/users", "host: API.example").await;
    origin.get_url("http://api.example/users", "").await;
    origin.get_url("/users", "host: api.example").await;
    assert_eq!(origin.calls(), 1);
    origin.get_url("/users", "host: another.example").await;
    assert_eq!(origin.calls(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_redirect_to_https_does_not_answer_https() {
    let origin = Origin::new(|request, _| async move {
        let is_secure = request.uri().scheme_str() == Some("https");
        let status = if is_secure { 200 } else { 301 };
        Ok(reply(status, "cache-control: max-age=60 | location: https://api.example/", ""))
    });
    assert_eq!(origin.get_url("http://api.example/", "").await.status, 301);
    assert_eq!(origin.get_url("https://api.example/", "").await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn stored_responses_do_not_wait_for_a_busy_service() {
    use tower::{Layer, ServiceExt, limit::ConcurrencyLimitLayer, service_fn};

    let service = service_fn(|request: http::Request<axum::body::Body>| async move {
        if request.uri().path() == "/slow" {
            sleep(Duration::from_secs(60)).await;
        }
        Reply::Ok(reply(200, "cache-control: max-age=600", ""))
    });
    let service = ConcurrencyLimitLayer::new(1).layer(service);
    let service = CacheLayer::new(1 << 20).unwrap().layer(service);
    let get = |path| {
        let request = http::Request::get(path).body(axum::body::Body::empty()).unwrap();
        service.clone().oneshot(request)
    };
    get("/fast").await.unwrap();
    let slow = tokio::spawn(get("/slow"));
    sleep(Duration::from_secs(1)).await;
    let fast = timeout(Duration::from_secs(1), get("/fast")).await;
    assert!(fast.is_ok_and(|response| response.unwrap().status() == 200));
    slow.await.unwrap().unwrap();
}

/// The load may finish only after every caller has joined it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_url_has_its_own_load() {
    let gate = Arc::new(Semaphore::new(0));
    let opener = Arc::clone(&gate);
    let origin = Origin::new(move |request, number| {
        let gate = Arc::clone(&gate);
        // The last load opens the gate, so all of them run at the same time.
        if number == 10 {
            gate.add_permits(10);
        }
        async move {
            gate.acquire().await.unwrap().forget();
            Ok(reply(200, "cache-control: max-age=60", request.uri().path().to_owned()))
        }
    });
    let urls = (0..10).map(|number| format!("http://api.example/{number}"));
    let answers = join_all(urls.map(|url| {
        let origin = origin.clone();
        tokio::spawn(async move { (origin.get_url(&url, "").await.body, url) })
    }));
    for answer in answers.await {
        let (body, url) = answer.unwrap();
        assert!(url.ends_with(&body));
    }
    assert_eq!((origin.calls(), opener.available_permits()), (10, 0));
}

#[tokio::test(start_paused = true)]
async fn a_panic_does_not_stop_the_others() {
    let origin = Origin::new(|_, number| async move {
        sleep(Duration::from_secs(1)).await;
        assert!(number > 1, "intended");
        Ok(reply(200, "cache-control: max-age=60", "text"))
    });
    let callers = (0..10).map(|_| {
        let origin = origin.clone();
        tokio::spawn(async move { origin.get("").await.body })
    });
    let answers = join_all(callers).await;
    assert_eq!(answers.into_iter().flatten().filter(|body| body == "text").count(), 9);
    assert_eq!(origin.calls(), 2);
}
