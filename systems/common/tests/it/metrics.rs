use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use common::routes::{Routes, get};
use common::{Metrics, Objective, Problem, Running, Server, ServerOptions, Shutdown};

async fn start(metrics: &Metrics, routes: Routes) -> String {
    let server = Server::new(&ServerOptions::default()).metrics(metrics);
    let running = server.start(([127, 0, 0, 1], 0).into(), routes, Shutdown::default()).await;
    format!("http://{}", running.unwrap().address())
}

#[tokio::test]
async fn metrics_count_responses_per_route_and_track_the_slo() {
    let objective = Objective { target: 0.9, within: Duration::from_secs(5) };
    let metrics = Metrics::new("test", objective);
    let broken = async || Problem::new(StatusCode::BAD_GATEWAY, "test:broken", "Out of order.");
    let app = Routes::new().route("/users/{id}", get(async || "ada")).route("/broken", get(broken));
    let url = start(&metrics, app).await;

    for path in ["/users/1", "/users/2", "/broken", "/users/3", "/unknown"] {
        reqwest::get(format!("{url}{path}")).await.unwrap();
    }

    let text = reqwest::get(format!("{url}/metrics")).await.unwrap().text().await.unwrap();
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
async fn stopping_a_server_finishes_running_requests_and_runs_tasks_added_with_at_stop() {
    static HAS_BEGUN: AtomicBool = AtomicBool::new(false);

    let slow = get(async || {
        HAS_BEGUN.store(true, Ordering::SeqCst);
        tokio::time::sleep(Duration::from_millis(300)).await;
        "done"
    });
    let app = Routes::new().route("/", slow);
    let address = ([127, 0, 0, 1], 0).into();
    let running = Running::start(address, app, Shutdown::default()).await.unwrap();

    let (written, last) = tokio::sync::oneshot::channel();
    let running = running.at_stop(async { written.send(()).unwrap() });

    let url = format!("http://{}/", running.address());
    let request = tokio::spawn(async { reqwest::get(url).await.unwrap().text().await.unwrap() });
    testing::until("the request runs", async || HAS_BEGUN.load(Ordering::SeqCst)).await;

    assert!(running.stop().await);
    assert_eq!(request.await.unwrap(), "done");
    last.await.unwrap();
}

#[tokio::test]
async fn a_canceled_request_counts_as_missing_the_slo() {
    let metrics = Metrics::new("test", Objective { target: 0.9, within: Duration::from_secs(5) });
    let work = metrics.measure("/", std::future::pending(), |()| StatusCode::OK);
    tokio::time::timeout(Duration::from_millis(50), work).await.unwrap_err();
    assert!(metrics.to_string().starts_with("0.000% of 1 requests"), "{metrics}");
}
