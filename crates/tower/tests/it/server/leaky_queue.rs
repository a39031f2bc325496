//! What happens when clients disconnect while their requests wait in a leaky bucket's queue.

use std::time::Duration;

use futures_util::future::join_all;
use http::StatusCode;
use proptest::prelude::*;
use tokio::time::{Instant, sleep, timeout};
use voussoir_ratelimit::{Key, LeakyBucket, RateLimiter};
use voussoir_tower::RateLimitLayer;

use crate::support::{get, run, send};

const SECOND: Duration = Duration::from_secs(1);

/// Returns a layer that allows one request per second for each path, with a queue of 10.
fn layer() -> RateLimitLayer {
    let limiter = RateLimiter::new(LeakyBucket::per_second(1).queue(10));
    RateLimitLayer::by_key(limiter, |request| Some(request.uri.path().into()))
}

/// Returns the status, or `None` if the client disconnects first.
async fn request(layer: &RateLimitLayer, path: &str, patience: Duration) -> Option<StatusCode> {
    timeout(patience, send(layer, get(path))).await.ok().map(|response| response.status())
}

async fn fill_and_abandon(layer: &RateLimitLayer, path: &str) {
    let statuses = join_all((0..11).map(|_| request(layer, path, SECOND / 100))).await;
    assert_eq!(statuses.iter().flatten().count(), 1);
}

/// Guards against the bug in issue 21 of axios-rate-limit, by checking that abandoned requests do
/// not delay later ones.
#[tokio::test(start_paused = true)]
async fn disconnected_clients_delay_nobody() {
    let layer = layer();
    fill_and_abandon(&layer, "/a").await;
    for _ in 0..12 {
        assert_eq!(request(&layer, "/a", SECOND + SECOND / 100).await, Some(StatusCode::OK));
    }
}

#[tokio::test(start_paused = true)]
async fn abandoned_requests_of_one_key_do_not_delay_another_key() {
    let layer = layer();
    fill_and_abandon(&layer, "/a").await;
    assert_eq!(request(&layer, "/b", SECOND / 100).await, Some(StatusCode::OK));
}

#[tokio::test(start_paused = true)]
async fn a_request_denied_by_another_limit_neither_uses_nor_frees_a_queue_slot() {
    let layer = layer();
    fill_and_abandon(&layer, "/a").await;
    for _ in 0..20 {
        assert!(!layer.check_with(&Key::new("/a"), 1, |_, _| async { false }).await);
    }

    let statuses = join_all((0..20).map(|_| request(&layer, "/a", 60 * SECOND))).await;
    assert_eq!(statuses.iter().filter(|status| **status == Some(StatusCode::OK)).count(), 10);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_another_limit_denies_does_not_wait_and_leaves_the_queue() {
    let layer = layer();
    let key = Key::new("/a");
    let start = Instant::now();

    assert!(layer.check_with(&key, 1, |_, _| async { true }).await);
    assert!(!layer.check_with(&key, 1, |_, _| async { false }).await);
    assert_eq!(start.elapsed(), Duration::ZERO);

    for seconds in 1..=2 {
        assert!(layer.check_with(&key, 1, |_, _| async { true }).await);
        assert_eq!(start.elapsed().as_secs(), seconds);
    }
}

proptest! {
    #[test]
    fn requests_start_at_least_a_second_apart_even_if_queued_clients_disconnect(
        clients in prop::collection::vec((0..5_000_u64, 1..12_000_u64), 1..40),
    ) {
        run(async {
            let layer = &layer();
            let starts = clients.iter().map(|(arrival, patience)| async move {
                sleep(Duration::from_millis(*arrival)).await;
                let status = request(layer, "/a", Duration::from_millis(*patience)).await;
                (status == Some(StatusCode::OK)).then(Instant::now)
            });
            let mut starts: Vec<_> = join_all(starts).await.into_iter().flatten().collect();
            starts.sort_unstable();
            assert!(starts.array_windows().all(|&[one, next]| next - one >= SECOND), "{starts:?}");
        });
    }
}
