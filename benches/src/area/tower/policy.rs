//! Compares `PolicyLayer` with a stack of tower's retry and timeout layers around `recloser`'s
//! circuit breaker.
//!
//! Our layer does more work than that stack, because it also watches the request and response
//! bodies.

use alloc::sync::Arc;
use core::future::{Ready, ready};
use core::time::Duration;
use std::io;

use axum::body::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Empty, Full};
use recloser::{AsyncRecloser, Recloser};
use tower::retry::budget::{Budget as _, TpsBudget};
use tower::{Service, ServiceBuilder, ServiceExt as _};
use voussoir::breaker::{CircuitBreaker, Policy, Retry};
use voussoir::tower::PolicyLayer;

use crate::harness::case::{Case, Contestant, Timed};

const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn case() -> Case {
    let policy = Policy::builder()
        .timeout(TIMEOUT)
        .retry(Retry::default())
        .breaker(CircuitBreaker::builder());
    let policy = policy.build().expect("the options are valid");
    let ours = ServiceBuilder::new().layer(PolicyLayer::new(policy)).service_fn(server);

    let breaker = AsyncRecloser::from(Recloser::default());
    let peer = ServiceBuilder::new()
        .retry(WithinBudget::default())
        .timeout(TIMEOUT)
        .map_err(|_| io::Error::other("the call has failed"))
        .service_fn(move |request| breaker.call(server(request)));

    let peers = vec![sending("tower + recloser", peer)];
    Timed::new("policy layer", sending("voussoir", ours), peers).single().allocations().into()
}

/// Answers only at the second poll, so that each call has to start the timer for its timeout.
async fn server<B>(_: Request<B>) -> io::Result<Response<Full<Bytes>>> {
    tokio::task::yield_now().await;
    Ok(Response::new("hello".into()))
}

/// Creates a contestant that sends one request after the other, and reads each response to its end.
fn sending<S, B>(name: &str, client: S) -> Contestant
where
    S: Service<Request<Empty<Bytes>>, Response = Response<B>> + Clone + Send + Sync + 'static,
    B: BodyExt,
{
    Contestant::calling(name, async move || {
        match client.clone().oneshot(Request::new(Empty::new())).await {
            Ok(response) => response.into_body().collect().await.is_ok(),
            Err(_) => false,
        }
    })
}

/// The retry policy from the documentation of tower's retry budget.
#[derive(Clone, Default)]
struct WithinBudget(Arc<TpsBudget>);

impl<A: Clone, B, E> tower::retry::Policy<A, B, E> for WithinBudget {
    type Future = Ready<()>;

    fn retry(&mut self, _: &mut A, result: &mut Result<B, E>) -> Option<Self::Future> {
        if result.is_ok() {
            self.0.deposit();
            return None;
        }
        self.0.withdraw().then(|| ready(()))
    }

    fn clone_request(&mut self, request: &A) -> Option<A> {
        Some(request.clone())
    }
}
