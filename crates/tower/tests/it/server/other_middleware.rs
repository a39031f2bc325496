//! Checks the `order` page with models of popular layers, and shows what goes wrong in another
//! order. `examples/shop` has the real layers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::middleware::{Next, from_fn, map_request, map_response};
use axum::response::Response;
use axum::routing::{MethodRouter, any, get, post};
use axum::{Extension, Router};
use http::StatusCode;
use tokio::time::{sleep, timeout};
use tower::ServiceExt;
use voussoir_tower::{CacheLayer, IdempotencyLayer, IdempotencyTable};

use crate::support::{header, test_example_workspace};

const SECOND: Duration = Duration::from_secs(1);
const CACHEABLE: [(&str, &str); 1] = [("cache-control", "max-age=60")];

type Number = Arc<AtomicU32>;

fn idempotency() -> IdempotencyLayer {
    IdempotencyLayer::by_key(IdempotencyTable::new(1 << 20, 1 << 20), |_| Some("ada".into()))
}

/// Puts the `other` middleware behind or in front of a cache and an idempotency layer.
fn stack(route: MethodRouter, is_behind: bool, other: impl FnOnce(Router) -> Router) -> Router {
    let ours = (idempotency(), CacheLayer::new(1 << 20).stale_while_revalidate(60 * SECOND));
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

    let show = async |count: Extension<Number>| (CACHEABLE, count.load(SeqCst).to_string());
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

#[tokio::test(start_paused = true)]
async fn a_read_during_an_outer_commit_caches_old_data() {
    for (is_behind, count) in [(true, "1"), (false, "0")] {
        let app = counter(is_behind, true);

        tokio::join!(write(&app), async {
            sleep(SECOND / 2).await;
            read(&app).await
        });
        assert_eq!(read(&app).await.unwrap(), count);
    }
}

#[tokio::test]
async fn outer_sessions_share_the_token_of_a_cacheable_page() {
    for (is_behind, control, is_shared) in [
        (true, "max-age=60", false),
        (false, "private, max-age=60", false),
        (false, "max-age=60", true),
    ] {
        let tokens = Number::default();
        let form = move || async move {
            ([("cache-control", control)], tokens.fetch_add(1, SeqCst).to_string())
        };
        let sessions = map_response(async |page: Response| ([("set-cookie", "id=new")], page));
        let app = stack(get(form), is_behind, |app| app.layer(sessions));

        assert_eq!(read(&app).await == read(&app).await, is_shared);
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
        let page = async || (CACHEABLE, TENANT.try_with(|name| *name).unwrap_or("default"));
        let scope = from_fn(|request: Request, next: Next| TENANT.scope("acme", next.run(request)));
        let app = stack(any(page), is_behind, |app| app.layer(scope));

        // The second read starts a refresh in the background.
        for pause in [61 * SECOND, SECOND] {
            assert_eq!(read(&app).await.unwrap(), "acme");
            sleep(pause).await;
        }
        assert_eq!(read(&app).await.unwrap(), tenant);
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
        let app = stack(any((CACHEABLE, Extension("text"))), is_behind, |app| app.layer(render));

        assert_eq!([read(&app).await.unwrap(), read(&app).await.unwrap()], ["text", second]);
        assert_eq!([write(&app).await.unwrap(), write(&app).await.unwrap()], ["text", second]);
    }
}

#[tokio::test]
async fn removing_credentials_in_front_of_the_cache_shares_pages() {
    for (is_behind, page) in [(true, "bob"), (false, "ada")] {
        let authenticate = map_request(async |mut request: Request| {
            let user = header(request.headers(), "authorization").to_owned();
            request.headers_mut().remove("authorization");
            request.extensions_mut().insert(user);
            request
        });
        let profile = async |Extension(user): Extension<String>| (CACHEABLE, user);
        let app = stack(get(profile), is_behind, |app| app.layer(authenticate));

        send(&app, "GET", ("authorization", "ada")).await;
        assert_eq!(send(&app, "GET", ("authorization", "bob")).await.unwrap(), page);
    }
}

#[tokio::test]
async fn the_cache_ignores_the_headers_of_an_outer_layer() {
    for added in [("vary", "x-user"), ("cache-control", "private")] {
        for (is_behind, page) in [(true, "bob"), (false, "ada")] {
            let mark = map_response(move |page: Response| async move { ([added], page) });
            let profile = async |request: Request| {
                (CACHEABLE, header(request.headers(), "x-user").to_owned())
            };
            let app = stack(get(profile), is_behind, |app| app.layer(mark));

            send(&app, "GET", ("x-user", "ada")).await;
            assert_eq!(send(&app, "GET", ("x-user", "bob")).await.unwrap(), page);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_write_invalidates_only_an_inner_cache() {
    for (is_cache_behind, page) in [(true, "1"), (false, "0")] {
        let show = async |count: Extension<Number>| (CACHEABLE, count.load(SeqCst).to_string());
        let add = async |count: Extension<Number>| {
            sleep(SECOND).await;
            count.fetch_add(1, SeqCst);
        };
        let app = Router::new().route("/", get(show).post(add)).layer(Extension(Number::default()));
        let cache = CacheLayer::new(1 << 20);
        let app = if is_cache_behind {
            app.layer((idempotency(), cache))
        } else {
            app.layer((cache, idempotency()))
        };

        read(&app).await;
        timeout(SECOND / 2, write(&app)).await.unwrap_err();
        sleep(SECOND).await;
        assert_eq!(read(&app).await.unwrap(), page);
    }
}

#[test]
fn the_example_shop_passes_its_tests() {
    test_example_workspace("shop");
}
