//! Checks the order on `IdempotencyLayer`'s page with models of popular layers, and shows what goes
//! wrong in another order. `examples/shop` has the real layers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::middleware::{Next, from_fn, map_response};
use axum::response::Response;
use axum::routing::{MethodRouter, get, post};
use axum::{Extension, Router};
use http::StatusCode;
use tokio::time::{sleep, timeout};
use tower::ServiceExt;
use voussoir_tower::{IdempotencyLayer, IdempotencyTable};

use crate::support::test_example_workspace;

const SECOND: Duration = Duration::from_secs(1);

type Number = Arc<AtomicU32>;

/// Puts the `other` middleware behind or in front of an idempotency layer.
fn stack(route: MethodRouter, is_behind: bool, other: impl FnOnce(Router) -> Router) -> Router {
    let ours =
        IdempotencyLayer::by_key(IdempotencyTable::new(1 << 20, 1 << 20), |_| Some("ada".into()));
    let app = Router::new().route("/", route);
    if is_behind { other(app).layer(ours) } else { other(app.layer(ours)) }
}

/// Returns the body of a successful response.
async fn send(app: &Router, method: &str, (name, value): (&str, &str)) -> Option<String> {
    let request = Request::builder().method(method).header(name, value).body(Body::empty());
    let response = app.clone().oneshot(request.unwrap()).await.unwrap();
    let is_success = response.status().is_success();
    let body = to_bytes(response.into_body(), 100).await.unwrap();
    is_success.then(|| String::from_utf8(body.into()).unwrap())
}

async fn read(app: &Router) -> Option<String> {
    send(app, "GET", ("accept", "*/*")).await
}

async fn write(app: &Router) -> Option<String> {
    send(app, "POST", ("idempotency-key", "k")).await
}

/// Returns a counter whose transaction layer takes a second to commit each increment.
fn counter(is_behind: bool, can_commit: bool) -> Router {
    let database = Number::default();
    let transactions = from_fn(move |mut request: Request, next: Next| {
        let database = Arc::clone(&database);
        async move {
            let before = database.load(SeqCst);
            let copy = Number::new(before.into());
            request.extensions_mut().insert(Arc::clone(&copy));
            let response = next.run(request).await;

            if copy.load(SeqCst) != before {
                sleep(SECOND).await;
                if !can_commit {
                    return Err(StatusCode::INTERNAL_SERVER_ERROR);
                }
                database.store(copy.load(SeqCst), SeqCst);
            }
            Ok(response)
        }
    });

    let show = async |count: Extension<Number>| count.load(SeqCst).to_string();
    let add = async |count: Extension<Number>| _ = count.fetch_add(1, SeqCst);
    stack(get(show).post(add), is_behind, |app| app.layer(transactions))
}

#[tokio::test(start_paused = true)]
async fn only_an_inner_commit_survives_a_disconnect() {
    for (is_behind, count) in [(true, "1"), (false, "0")] {
        let app = counter(is_behind, true);

        timeout(SECOND / 2, write(&app)).await.unwrap_err();
        assert!(write(&app).await.is_some());
        assert_eq!(read(&app).await.unwrap(), count);
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_confirms_a_failed_outer_commit() {
    for is_behind in [true, false] {
        let app = counter(is_behind, false);

        assert!(write(&app).await.is_none());
        assert_eq!(write(&app).await.is_none(), is_behind);
    }
}

/// The model loads each session early and always saves it, as axum-login with `always_save` does.
#[tokio::test(start_paused = true)]
async fn a_waiting_retry_overwrites_a_result_in_the_session() {
    static SESSION: AtomicU32 = AtomicU32::new(0);
    static DATABASE: AtomicU32 = AtomicU32::new(0);

    let sessions = from_fn(async |mut request: Request, next: Next| {
        let copy = Number::new(SESSION.load(SeqCst).into());
        request.extensions_mut().insert(Arc::clone(&copy));
        let response = next.run(request).await;
        SESSION.store(copy.load(SeqCst), SeqCst);
        response
    });
    let add = async |Extension(copy): Extension<Number>| {
        sleep(SECOND).await;
        for place in [&copy, &SESSION, &DATABASE] {
            place.store(1, SeqCst);
        }
    };
    let app = stack(post(add), false, |app| app.layer(sessions));

    timeout(SECOND / 2, write(&app)).await.unwrap_err();
    assert!(write(&app).await.is_some());
    assert_eq!((SESSION.load(SeqCst), DATABASE.load(SeqCst)), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn an_outer_task_local_value_can_miss_the_handler() {
    tokio::task_local!(static TENANT: &'static str);

    for (is_behind, tenant) in [(true, "acme"), (false, "default")] {
        let page = async || TENANT.try_with(|name| *name).unwrap_or("default");
        let scope = from_fn(|request: Request, next: Next| TENANT.scope("acme", next.run(request)));
        let app = stack(post(page), is_behind, |app| app.layer(scope));

        assert_eq!(write(&app).await.unwrap(), tenant);
    }
}

#[tokio::test]
async fn a_body_that_an_outer_layer_renders_is_not_stored() {
    for (is_behind, second) in [(true, "text"), (false, "")] {
        let render = map_response(async |response: Response| {
            let Some(&text) = response.extensions().get::<&str>() else { return response };
            response.map(|_| Body::from(text))
        });
        let app = stack(post(Extension("text")), is_behind, |app| app.layer(render));

        assert_eq!([write(&app).await.unwrap(), write(&app).await.unwrap()], ["text", second]);
    }
}

#[test]
fn the_example_shop_passes_its_tests() {
    test_example_workspace("shop");
}
