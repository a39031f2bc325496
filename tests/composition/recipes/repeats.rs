//! Tests the guide's advice for calls that must not run twice. The test servers count how many
//! charges or orders they have carried out.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use axum::body::Body;
use axum::http::{Request, Response, StatusCode};
use tokio::time::sleep;
use tower::{Layer, ServiceExt, service_fn};
use voussoir::breaker::{ErrorClass, Policy, PolicyBuilder, Retry};
use voussoir::tower::{PolicyLayer, ReplayBody};

use crate::service::SECOND;

fn three_attempts() -> PolicyBuilder {
    Policy::builder().timeout(30 * SECOND).attempt_timeout(SECOND).retry(Retry::default())
}

/// Returns how often a card is charged if each charge succeeds, but its caller gets an error.
async fn charges(options: PolicyBuilder, error: ErrorClass) -> u32 {
    let policy = options.build().unwrap();
    let charges = AtomicU32::new(0);

    let charge = async |_| {
        charges.fetch_add(1, Relaxed);
        Err::<(), _>(error)
    };
    policy.call_async_with(charge, |&class| class, |_, _| {}).await.unwrap_err();
    charges.into_inner()
}

#[tokio::test(start_paused = true)]
async fn a_lost_reply_repeats_a_charge_only_if_the_policy_is_idempotent() {
    for error in [ErrorClass::Transient, ErrorClass::TimedOut] {
        assert_eq!(charges(three_attempts(), error).await, 1);
        assert_eq!(charges(three_attempts().idempotent(), error).await, 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_proxys_503_repeats_a_charge_unless_the_error_is_classified_as_transient() {
    let unavailable = ErrorClass::Unavailable { retry_after: SECOND };

    assert_eq!(charges(three_attempts(), ErrorClass::Transient).await, 1);
    assert_eq!(charges(three_attempts(), unavailable).await, 3);
}

/// A server that counts each request to `/orders` as an accepted order, and answers with
/// `status_of_orders`. It refuses requests to other paths with status 429.
#[derive(Clone)]
struct Shop {
    status_of_orders: StatusCode,
    orders: Arc<AtomicU32>,
}

#[derive(Clone, Copy, PartialEq)]
enum Redirects {
    InFrontOfLayer,
    BehindLayer,
}

impl Shop {
    fn answer(&self, path: &str) -> StatusCode {
        if path != "/orders" {
            return StatusCode::TOO_MANY_REQUESTS;
        }
        self.orders.fetch_add(1, Relaxed);
        self.status_of_orders
    }
}

/// Places one order with a client that follows redirects manually, and returns how many orders the
/// shop has accepted.
async fn orders(layer: PolicyLayer, status_of_orders: StatusCode, redirects: Redirects) -> u32 {
    let orders = Arc::new(AtomicU32::new(0));
    let shop = Shop { status_of_orders, orders: Arc::clone(&orders) };

    let client =
        layer.layer(service_fn(move |request: Request<ReplayBody<Body>>| {
            let mut status = shop.answer(request.uri().path());
            if status.is_redirection() && redirects == Redirects::BehindLayer {
                status = shop.answer("/receipt");
            }
            async move {
                Response::builder().status(status).body(Body::empty()).map_err(io::Error::other)
            }
        }));

    let order = Request::post("/orders").body(Body::empty()).unwrap();
    let response = client.clone().oneshot(order).await.unwrap();
    if response.status().is_redirection() {
        let receipt = Request::get("/receipt").body(Body::empty()).unwrap();
        client.oneshot(receipt).await.unwrap();
    }
    orders.load(Relaxed)
}

#[tokio::test(start_paused = true)]
async fn following_redirects_inside_the_policy_layer_can_repeat_a_post() {
    let layer = || PolicyLayer::new(three_attempts().build().unwrap());

    assert_eq!(orders(layer(), StatusCode::SEE_OTHER, Redirects::InFrontOfLayer).await, 1);
    assert_eq!(orders(layer(), StatusCode::SEE_OTHER, Redirects::BehindLayer).await, 3);
}

#[tokio::test(start_paused = true)]
async fn the_batch_policy_retries_a_post_after_503_only_if_the_post_is_marked_idempotent() {
    let layer = || PolicyLayer::new(Policy::batch(SECOND).build().unwrap());
    let status = StatusCode::SERVICE_UNAVAILABLE;

    assert_eq!(orders(layer(), status, Redirects::InFrontOfLayer).await, 1);
    assert_eq!(orders(layer().idempotent(|_| true), status, Redirects::InFrontOfLayer).await, 20);
}

/// Forwards one order with an idempotency key to a slow server that ignores the key, and returns
/// how many orders the server has accepted.
async fn orders_behind_gateway(layer: PolicyLayer) -> u32 {
    let orders = Arc::new(AtomicU32::new(0));
    let taken = Arc::clone(&orders);
    let server = service_fn(move |_: Request<ReplayBody<Body>>| {
        taken.fetch_add(1, Relaxed);
        async {
            sleep(2 * SECOND).await;
            io::Result::Ok(Response::new(Body::empty()))
        }
    });

    let order = Request::post("/orders").header("idempotency-key", "8e03978e");
    let result = layer.layer(server).oneshot(order.body(Body::empty()).unwrap()).await;
    assert!(result.is_err(), "no attempt has timed out");
    orders.load(Relaxed)
}

#[tokio::test(start_paused = true)]
async fn a_gateway_retries_a_post_with_an_idempotency_key_unless_told_to_ignore_the_key() {
    let policy = three_attempts().build().unwrap();
    as_shown_in! { "src/guide/designs.md":
        let policy = PolicyLayer::new(policy).idempotent(|request| request.method.is_idempotent());
    }
    assert_eq!(orders_behind_gateway(policy).await, 1);

    let trusts_the_key = PolicyLayer::new(three_attempts().build().unwrap());
    assert_eq!(orders_behind_gateway(trusts_the_key).await, 3);
}
