//! Tests the first example in the documentation of `CacheLayer`. The handler uses a connection pool
//! that is normally busy a third of the time.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Path;
use axum::http::Request;
use axum::http::header::CACHE_CONTROL;
use axum::routing::get;
use futures_util::future::join_all;
use http_body_util::BodyExt;
use tokio::time::sleep;
use tower::ServiceExt;
use voussoir::breaker::Bulkhead;
use voussoir::tower::{BulkheadLayer, CacheLayer};
use voussoir_core::internal::Random;

use super::pool::{Database, Fault, Pool};
use crate::service::{MS, SECOND};

const PAGES: u32 = 600;

const DATABASE: Database = Database {
    connections: 3,
    query_time: Duration::from_millis(100),
    finishes_canceled_queries: true,
    fault: Fault::LockedTable,
    fault_time: Duration::from_secs(60),
};

#[test]
fn with_a_bulkhead_behind_the_cache_the_overload_ends_when_the_fault_ends() {
    for stale_if_error in [Duration::ZERO, 600 * SECOND] {
        let recovery = time_to_recover(stale_if_error, Some(bulkhead()));
        assert!(recovery <= 3 * SECOND, "{recovery:?} with {stale_if_error:?}");
    }
}

#[test]
fn without_a_bulkhead_the_overload_outlasts_the_fault() {
    for stale_if_error in [Duration::ZERO, 600 * SECOND] {
        let recovery = time_to_recover(stale_if_error, None);
        assert!(recovery > 55 * SECOND, "{recovery:?} with {stale_if_error:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_bulkhead_rejects_none_of_2000_requests_for_an_expired_cached_response() {
    let app = app(
        Pool::new(Database { fault: Fault::None, ..DATABASE }),
        Duration::ZERO,
        Some(bulkhead()),
    );
    assert!(read(app.clone(), 0).await);
    sleep(61 * SECOND).await;

    let crowd = (0..2000).map(|_| read(app.clone(), 0));
    assert!(join_all(crowd).await.into_iter().all(|is_ok| is_ok));
}

fn bulkhead() -> Bulkhead {
    Bulkhead::builder(30).queue(1000, SECOND).build()
}

fn app(pool: Pool, stale_if_error: Duration, bulkhead: Option<Bulkhead>) -> Router {
    let page = get(move |Path(page)| async move {
        pool.query(page).await;
        ([(CACHE_CONTROL, "max-age=60")], "page")
    });

    let mut app = Router::new().route("/{page}", page);
    if let Some(bulkhead) = bulkhead {
        app = app.layer(BulkheadLayer::new(bulkhead));
    }
    app.layer(CacheLayer::new(64 << 20).stale_if_error(stale_if_error)).with_state(())
}

/// Returns whether the request succeeds.
async fn read(app: Router, page: u32) -> bool {
    let request = Request::get(format!("/{page}")).body(Body::empty()).unwrap();
    let response = app.oneshot(request).await.unwrap();
    response.status().is_success() && response.into_body().collect().await.is_ok()
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn time_to_recover(stale_if_error: Duration, bulkhead: Option<Bulkhead>) -> Duration {
    let pool = Pool::new(DATABASE);
    let app = app(pool.clone(), stale_if_error, bulkhead);

    tokio::spawn(async move {
        // Request each page once, to fill the cache in the minute before the fault.
        for page in 0..PAGES {
            tokio::spawn(read(app.clone(), page));
            sleep(100 * MS).await;
        }

        let mut random = Random::seeded(1);
        loop {
            tokio::spawn(read(app.clone(), random.below(PAGES)));
            sleep(8 * MS).await;
        }
    });
    pool.time_to_recover(3 * SECOND).await
}
