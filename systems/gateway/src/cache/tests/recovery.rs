//! Recovery after a database pause. A cached page gets 200 requests per second, but its database
//! can serve only 40.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use fastrand::Rng;
use http::{Method, Request};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tower::{Layer, ServiceExt, service_fn};
use voussoir::breaker::Bulkhead;
use voussoir::tower::BulkheadLayer;

use super::origin::{Origin, Reply, reply};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
struct Scene {
    max_age: u32,
    bulkhead: u32,
    pause_begins: Duration,
    pause: Duration,
    /// How long each client waits for its response.
    patience: Duration,
    /// Whether the requests bypass our cache, and the service has its own, which lets all misses
    /// through.
    has_naive_cache: bool,
    /// Whether the database executes the queries of requests that have timed out.
    finishes_canceled: bool,
    /// The status and the headers of the responses during the 10 s before the pause.
    maintenance: Option<(u16, &'static str)>,
}

const SHORT_PAUSE: Scene = Scene {
    max_age: 2,
    bulkhead: 100,
    pause_begins: Duration::from_secs(20),
    pause: Duration::from_secs(5),
    patience: Duration::from_secs(5),
    has_naive_cache: false,
    finishes_canceled: false,
    maintenance: None,
};

const LONG_PAUSE: Scene =
    Scene { max_age: 10, bulkhead: 1_000_000, pause: Duration::from_secs(15), ..SHORT_PAUSE };

/// Returns the time from the end of the pause to the last failed request.
async fn time_to_recover(scene: Scene) -> Duration {
    let start = Instant::now();
    let pause = start + scene.pause_begins..start + scene.pause_begins + scene.pause;
    let end_of_pause = pause.end;

    let pool = Arc::new(Semaphore::new(8));
    let naive_expiry = Arc::new(Mutex::new(start));
    let handler = service_fn(move |_: Request<Body>| {
        let pool = Arc::clone(&pool);
        let naive_expiry = Arc::clone(&naive_expiry);
        let arrived = Instant::now();
        let pause = pause.clone();
        let is_before_pause = (pause.start - 10 * SECOND..pause.start).contains(&arrived);
        let query = async move {
            let _connection = pool.acquire().await;
            if pause.contains(&Instant::now()) {
                sleep_until(pause.end).await;
            }
            sleep(SECOND / 5).await;
        };
        async move {
            if let Some((status, headers)) = scene.maintenance.filter(|_| is_before_pause) {
                return Ok(reply(status, headers, "back soon"));
            }
            if scene.has_naive_cache && arrived < *naive_expiry.lock() {
                return Ok(reply(200, "", "page"));
            }

            if scene.finishes_canceled {
                tokio::spawn(query).await.unwrap();
            } else {
                query.await;
            }
            *naive_expiry.lock() = arrived + scene.max_age * SECOND;
            Reply::Ok(reply(200, &format!("cache-control: max-age={}", scene.max_age), "page"))
        }
    });
    let service = BulkheadLayer::new(Bulkhead::builder(scene.bulkhead).build()).layer(handler);
    let origin = Origin::new(move |request, _| service.clone().oneshot(request));
    let headers = if scene.has_naive_cache { "cookie: a=b" } else { "" };

    let mut random = Rng::with_seed(0);
    let mut arrival = start;
    let mut requests = Vec::new();
    while arrival < end_of_pause + 20 * SECOND {
        sleep_until(arrival).await;
        let origin = origin.clone();
        requests.push(tokio::spawn(async move {
            let response = timeout(scene.patience, origin.send(Method::GET, "/", headers));
            let Ok(Ok(response)) = response.await else { return Some(Instant::now()) };
            let has_failed = response.status() != 200;
            response.into_body().collect().await.unwrap();
            has_failed.then(Instant::now)
        }));
        arrival += SECOND.mul_f64(-(1.0 - random.f64()).ln() / 200.0);
    }

    let mut last_failure = end_of_pause;
    for request in requests {
        last_failure = request.await.unwrap().map_or(last_failure, |at| at.max(last_failure));
    }
    last_failure - end_of_pause
}

#[tokio::test(start_paused = true)]
async fn the_service_recovers_within_15_seconds_after_a_database_pause() {
    for scene in [SHORT_PAUSE, LONG_PAUSE] {
        for scene in [
            scene,
            Scene { finishes_canceled: true, ..scene },
            Scene { pause_begins: Duration::ZERO, ..scene },
        ] {
            let time = time_to_recover(scene).await;
            println!("{time:?} for {scene:?}");
            assert!(time < 15 * SECOND, "{time:?} for {scene:?}");
        }
    }
}

/// A control for the test above. It shows that the database pauses really overload the service. If
/// the pauses were harmless, the test above would prove nothing.
#[tokio::test(start_paused = true)]
async fn without_request_collapsing_the_service_does_not_recover_from_a_database_pause() {
    for scene in [SHORT_PAUSE, LONG_PAUSE] {
        let time = time_to_recover(Scene { has_naive_cache: true, ..scene }).await;
        assert!(time > 19 * SECOND, "{time:?} for {scene:?}");
    }
}

/// These responses turn request collapsing off. If only a stored response turned it on again, the
/// overload would last forever.
#[tokio::test(start_paused = true)]
async fn the_service_recovers_after_uncacheable_responses() {
    let always_stale = "cache-control: max-age=0, stale-if-error=1";

    for maintenance in [(404, ""), (307, "location: /maintenance"), (200, always_stale)] {
        for patience in [5 * SECOND, SECOND / 2] {
            let maintenance = Some(maintenance);
            let scene = Scene { maintenance, patience, pause: SECOND, ..LONG_PAUSE };
            let time = time_to_recover(scene).await;
            assert!(time < 11 * SECOND, "{time:?} for {scene:?}");
        }
    }
}
