use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::routing::{get, post};
use common::{Metrics, Objective, Problem, Running, Shutdown};
use http_body_util::BodyExt;
use testing::is_long;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tower::ServiceExt;

#[tokio::test]
async fn metrics_count_each_route_and_the_objective() {
    let objective = Objective { share: 0.9, within: Duration::from_secs(5) };
    let metrics = Metrics::new("test", objective);
    let broken = async || Problem::new(StatusCode::BAD_GATEWAY, "test:broken", "Out of order.");
    let app = Router::new().route("/users/{id}", get(async || "ada")).route("/broken", get(broken));
    let app = metrics.watch(app);
    for path in ["/users/1", "/users/2", "/broken", "/users/3", "/unknown"] {
        let request = Request::get(path).body(Body::empty()).unwrap();
        app.clone().oneshot(request).await.unwrap();
    }
    let request = Request::get("/metrics").body(Body::empty()).unwrap();
    let body = app.oneshot(request).await.unwrap().into_body().collect().await.unwrap().to_bytes();
    let text = std::str::from_utf8(&body).unwrap();
    for line in [
        "test_responses_total{route=\"/users/{id}\",class=\"2xx\"} 3",
        "test_responses_total{route=\"/broken\",class=\"5xx\"} 1",
        "test_latency_seconds_count{route=\"/users/{id}\"} 3",
        "test_requests_total 4",
        "test_objective_met_total 3",
        "test_in_flight 0",
    ] {
        assert!(text.contains(line), "missing {line}:\n{text}");
    }
    let expected = "75.000% of 4 requests succeeded within 5s (objective: 90.0%), \
                    0% of the error budget is left";
    assert_eq!(metrics.to_string(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_waits_for_running_requests_and_then_for_the_last_tasks() {
    let slow = get(async || {
        tokio::time::sleep(Duration::from_millis(300)).await;
        "done"
    });
    let (app, address) = (Router::new().route("/", slow), ([127, 0, 0, 1], 0).into());
    let running = Running::start(address, app, Shutdown::default()).await.unwrap();
    let (written, last) = tokio::sync::oneshot::channel();
    let running = running.at_stop(async { written.send(()).unwrap() });
    let url = format!("http://{}/", running.address());
    let request = tokio::spawn(async { reqwest::get(url).await.unwrap().text().await.unwrap() });
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(running.stop().await);
    assert_eq!(request.await.unwrap(), "done");
    last.await.unwrap();
}

#[tokio::test]
async fn a_request_whose_client_gives_up_misses_the_objective() {
    let metrics = Metrics::new("test", Objective { share: 0.9, within: Duration::from_secs(5) });
    let app = metrics.watch(Router::new().route("/", get(std::future::pending::<()>)));
    let request = app.oneshot(Request::get("/").body(Body::empty()).unwrap());
    tokio::time::timeout(Duration::from_millis(50), request).await.unwrap_err();
    assert!(metrics.to_string().starts_with("0.000% of 1 requests"), "{metrics}");
}

/// Otherwise, a few clients could use up all connections.
#[tokio::test]
async fn a_request_that_does_not_end_is_refused() {
    if !is_long() {
        println!("only with VOUSSOIR_LONG, because it takes 30 seconds");
        return;
    }
    let app = Router::new().route("/", post(async |_: String| "done"));
    let running = Running::start(([127, 0, 0, 1], 0).into(), app, Shutdown::default()).await;
    let mut client = TcpStream::connect(running.unwrap().address()).await.unwrap();
    client.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\na").await.unwrap();
    let mut answer = String::new();
    let read = client.read_to_string(&mut answer);
    tokio::time::timeout(Duration::from_secs(60), read).await.unwrap().unwrap();
    assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
}
