//! Tests the guide's advice for a batch job that calls an API which refuses calls without saying
//! how long to wait. `benches/quota` runs the same error classifier, `OneQuota`, against nginx.

#[path = "../../../benches/quota/src/one_quota.rs"]
mod one_quota;

use std::error::Error;
use std::future::ready;
use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Response, StatusCode};
use futures_util::{StreamExt, stream};
use tokio::time::sleep;
use tower::{Layer, ServiceExt, service_fn};
use voussoir::breaker::Policy;
use voussoir::ratelimit::{RateLimiter, TokenBucket};
use voussoir::tower::{PolicyLayer, ReplayBody};

use self::one_quota::OneQuota;
use crate::service::{MS, SECOND};

type TestResult<T = ()> = Result<T, Box<dyn Error>>;

/// Sends 2,000 calls from 100 workers to an API that allows 60 per minute, and refuses the rest
/// with the status `refusal` and no headers. Returns how many calls fail.
async fn failed_calls(layer: PolicyLayer, refusal: StatusCode) -> usize {
    let quota = RateLimiter::new(TokenBucket::per_minute(60));
    let client = layer.layer(service_fn(move |_: Request<ReplayBody<Body>>| {
        let status = if quota.check("batch").is_allowed() { StatusCode::OK } else { refusal };
        async move {
            sleep(100 * MS).await;
            Response::builder().status(status).body(Body::empty()).map_err(io::Error::other)
        }
    }));

    let call = async |_| {
        let result = client.clone().oneshot(Request::new(Body::empty())).await;
        result.is_ok_and(|response| response.status().is_success())
    };
    let results = stream::iter(0..2_000).map(call).buffer_unordered(100);
    let failed = results.filter(|is_ok| ready(!is_ok)).count().await;

    println!("status {refusal}: {failed} calls failed");
    failed
}

fn layer_with_a_supplied_wait() -> TestResult<PolicyLayer> {
    as_shown_in! { "src/guide/quota.md":
        let policy = Policy::batch(Duration::from_mins(2)).build()?;
        let quota =
            OneQuota { status: StatusCode::TOO_MANY_REQUESTS, wait: Duration::from_secs(1) };
        let layer = PolicyLayer::new(policy).classify(quota);
    }
    Ok(layer)
}

#[test]
fn the_quota_guide_shows_the_same_error_classifier_that_is_tested() {
    let file = include_str!("../../../benches/quota/src/one_quota.rs").replace("pub(crate) ", "");
    let after_imports = file.find("/// ").unwrap();

    assert!(include_str!("../../../src/guide/quota.md").contains(&file[after_imports..]));
}

#[tokio::test(start_paused = true)]
async fn a_429_without_retry_after_fails_calls_unless_a_wait_or_a_rate_limit_is_configured()
-> TestResult {
    let status = StatusCode::TOO_MANY_REQUESTS;
    let batch = Policy::batch(120 * SECOND);
    let below_quota = batch.clone().rate_limit(TokenBucket::per_minute(55));

    assert_eq!(failed_calls(layer_with_a_supplied_wait()?, status).await, 0);
    assert_eq!(failed_calls(PolicyLayer::new(below_quota.build()?), status).await, 0);
    assert!(failed_calls(PolicyLayer::new(batch.build()?), status).await > 0);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_503_without_retry_after_fails_calls_unless_the_classifier_handles_503() -> TestResult {
    let status = StatusCode::SERVICE_UNAVAILABLE;
    let policy = Policy::batch(120 * SECOND).build()?;
    let layer = PolicyLayer::new(policy).classify(OneQuota { status, wait: SECOND });

    assert_eq!(failed_calls(layer, status).await, 0);
    assert!(failed_calls(layer_with_a_supplied_wait()?, status).await > 0);
    Ok(())
}
