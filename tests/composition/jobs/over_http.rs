//! Plays one scene with real connections and a real clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use axum::Router;
use axum::http::StatusCode;
use futures_util::future::try_join_all;
use reqwest_middleware::ClientBuilder;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};
use voussoir::breaker::BreakerState;
use voussoir::tower::PolicyLayer;

use super::parts::readme_policy;
use super::{MS, SECOND};

#[tokio::test]
async fn a_page_of_joined_requests_works_again_after_an_outage() {
    let is_down = Arc::new(AtomicBool::new(false));
    let url = start_server(Arc::clone(&is_down)).await;

    let policy = readme_policy().build().unwrap();
    let breaker = policy.breaker().unwrap().clone();
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let client = ClientBuilder::new(http).with(PolicyLayer::new(policy)).build();

    let query =
        async |_| client.get(&url).send().await.map_err(drop)?.error_for_status().map_err(drop);
    let page_works = async || try_join_all((0..24).map(query)).await.is_ok();
    assert!(page_works().await);

    is_down.store(true, Relaxed);
    let outage = async {
        while breaker.state() == BreakerState::Closed {
            assert!(!page_works().await);
        }
    };
    timeout(30 * SECOND, outage).await.expect("the breaker opens");

    is_down.store(false, Relaxed);
    let recovery = async {
        while !page_works().await {
            sleep(250 * MS).await;
        }
    };
    timeout(30 * SECOND, recovery).await.expect("the page works again");
    assert_eq!(breaker.state(), BreakerState::Closed);
}

/// Returns the URL of a server that answers with status 500 while `is_down` is set.
async fn start_server(is_down: Arc<AtomicBool>) -> String {
    let handler = async move || {
        sleep(20 * MS).await;
        if is_down.load(Relaxed) { StatusCode::INTERNAL_SERVER_ERROR } else { StatusCode::OK }
    };

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().fallback(handler)).into_future());
    url
}
