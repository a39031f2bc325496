//! Tests the client and the server from the guide's chapter "Make a payment endpoint safe to retry"
//! together.

use std::future::pending;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use axum::body::Body;
use axum::http::{HeaderMap, Request, StatusCode};
use axum::{Router, routing::post};
use tower::{Layer, ServiceExt, service_fn};
use voussoir::breaker::{Backoff, CircuitBreaker, Policy, Retry};
use voussoir::tower::{IdempotencyLayer, IdempotencyTable, PolicyLayer, ReplayBody};

use crate::service::{MS, SECOND};

/// What goes wrong after the first payment is committed.
#[derive(Clone, Copy, Debug)]
enum Fault {
    ConnectionReset,
    ResponseLost,
    HandlerFails,
    HandlerHangs,
}

/// Sends a payment with a client that retries, and sends it again five minutes later. Returns both
/// statuses, and the number of payments that were made.
async fn pay(fault: Fault, once: IdempotencyLayer, stores_key: bool) -> ([Option<u16>; 2], usize) {
    let payments = Arc::new(Mutex::new(Vec::new()));
    let database = Arc::clone(&payments);
    let handler = async move |headers: HeaderMap| {
        let key = headers["idempotency-key"].clone();
        if stores_key && database.lock().unwrap().contains(&key) {
            return StatusCode::OK;
        }
        database.lock().unwrap().push(key);

        let is_first = database.lock().unwrap().len() == 1;
        match fault {
            Fault::HandlerFails if is_first => StatusCode::SERVICE_UNAVAILABLE,
            Fault::HandlerHangs if is_first => pending().await,
            _ => StatusCode::OK,
        }
    };
    let app: Router = Router::new().route("/", post(handler)).layer(once.required());

    let requests = Arc::new(AtomicU32::new(0));
    let network = service_fn(move |request: Request<ReplayBody<Body>>| {
        let is_first = requests.fetch_add(1, Relaxed) == 0;
        let response = app.clone().oneshot(request);
        async move {
            let Ok(response) = response.await;
            match fault {
                Fault::ConnectionReset if is_first => Err(ErrorKind::ConnectionReset.into()),
                Fault::ResponseLost if is_first => pending().await,
                _ => io::Result::Ok(response),
            }
        }
    });

    let policy = Policy::builder()
        .timeout(5 * SECOND)
        .attempt_timeout(SECOND)
        .retry(Retry::new(Backoff::exponential(50 * MS).jitter()).max_attempts(3))
        .breaker(CircuitBreaker::builder());
    let client = PolicyLayer::new(policy.build().unwrap()).layer(network);

    let mut statuses = [None; 2];
    for status in &mut statuses {
        let request = Request::post("/").header("idempotency-key", "8e03978e");
        let response = client.clone().oneshot(request.body(Body::from("500")).unwrap()).await;
        *status = response.ok().map(|response| response.status().as_u16());
        tokio::time::sleep(300 * SECOND).await;
    }
    (statuses, payments.lock().unwrap().len())
}

#[tokio::test(start_paused = true)]
async fn a_payment_happens_once_unless_the_handler_is_wrongly_declared_idempotent() {
    let once = || {
        IdempotencyLayer::by_key(IdempotencyTable::new(1 << 20, 1 << 20), |_| Some("ada".into()))
    };

    for fault in [Fault::ConnectionReset, Fault::ResponseLost] {
        assert_eq!(pay(fault, once().idempotent_handler(), true).await, ([Some(200); 2], 1));
        assert_eq!(pay(fault, once(), false).await, ([Some(200); 2], 1), "{fault:?}");
    }

    for fault in [Fault::HandlerFails, Fault::HandlerHangs] {
        let later = async |once, stores_key| {
            let ([_, status], payments) = pay(fault, once, stores_key).await;
            (status, payments)
        };
        assert_eq!(later(once().idempotent_handler(), true).await, (Some(200), 1), "{fault:?}");
        assert_eq!(later(once(), false).await, (Some(409), 1), "{fault:?}");
        assert_eq!(later(once().idempotent_handler(), false).await, (Some(200), 2), "{fault:?}");
    }
}
