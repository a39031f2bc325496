//! Tests the server's handling of upgraded connections and of trace headers.

use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use common::{Running, Shutdown, trace};
use http::StatusCode;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

async fn start(app: Router, shutdown: Shutdown) -> (Running, String) {
    let running = Running::start(([127, 0, 0, 1], 0).into(), app, shutdown).await.unwrap();
    let url = format!("http://{}", running.address());
    (running, url)
}

#[tokio::test]
async fn shutdown_waits_for_upgraded_connections() {
    let app = Router::new().fallback(async |request: Request| {
        tokio::spawn(async {
            TokioIo::new(hyper::upgrade::on(request).await.unwrap()).read_u8().await
        });
        (StatusCode::SWITCHING_PROTOCOLS, [("upgrade", "test")])
    });
    let (running, url) = start(app, Shutdown::default()).await;
    let request = reqwest::Client::new().get(url).header("upgrade", "test");
    let mut socket = request.send().await.unwrap().upgrade().await.unwrap();

    let stop = tokio::spawn(running.stop());
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(!stop.is_finished());
    socket.write_u8(1).await.unwrap();
    assert!(stop.await.unwrap());
}

#[tokio::test]
async fn handlers_see_only_valid_traceparent_headers() {
    let app = Router::new().fallback(async || trace::current().unwrap_or_default());
    let (_running, url) = start(app, Shutdown::default()).await;
    let valid = format!("00-{}-{}-01", "a".repeat(32), "b".repeat(16));
    for (sent, seen) in [(&*valid, &*valid), ("00-forged line-0-01", "")] {
        let response = reqwest::Client::new().get(&url).header("traceparent", sent).send().await;
        assert_eq!(response.unwrap().text().await.unwrap(), seen);
    }
}
