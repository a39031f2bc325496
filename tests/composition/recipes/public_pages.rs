//! The advice in the documentation of `CacheLayer` for public pages, in a service whose users sign
//! in with a cookie.

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::header::{AGE, CACHE_CONTROL, COOKIE};
use axum::middleware::map_request;
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Extension, Router};
use http_body_util::BodyExt;
use tower::ServiceExt;
use voussoir::tower::CacheLayer;

#[derive(Clone)]
struct User(String);

/// Acts as a session layer, which adds the cookie's user to the request's extensions.
async fn find_user(mut request: Request) -> Request {
    if let Some(cookie) = request.headers().get(COOKIE) {
        let user = User(cookie.to_str().unwrap().replace("session=", ""));
        request.extensions_mut().insert(user);
    }
    request
}

async fn prices(user: Option<Extension<User>>) -> impl IntoResponse {
    let name = user.map_or("a guest".to_owned(), |Extension(User(name))| name);
    ([(CACHE_CONTROL, "max-age=60")], format!("prices for {name}"))
}

async fn orders(Extension(User(name)): Extension<User>) -> String {
    format!("orders of {name}")
}

#[allow(clippy::items_after_statements, reason = "the macro checks the page before the function")]
fn shop() -> Router {
    as_shown_in! { "crates/tower/src/server/cache.rs":
        async fn remove_cookies(mut request: Request) -> Request {
            request.headers_mut().remove(COOKIE);
            request
        }
    }

    let sessions = map_request(find_user);
    as_shown_in! { "crates/tower/src/server/cache.rs":
        let public = Router::new()
            .route("/prices", get(prices))
            .layer(CacheLayer::new(64 << 20))
            .layer(map_request(remove_cookies));
        let private = Router::new().route("/orders", get(orders)).layer(sessions);
        let app: Router = private.merge(public);
    }
    app
}

struct Page {
    text: Bytes,
    is_cached: bool,
}

async fn visit(app: &Router, path: &str, user: &str) -> Page {
    let request = Request::get(path).header(COOKIE, format!("session={user}"));
    let response = app.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();

    let is_cached = response.headers().contains_key(AGE);
    let text = response.into_body().collect().await.unwrap().to_bytes();
    Page { text, is_cached }
}

#[tokio::test(start_paused = true)]
async fn a_cached_public_page_leaks_user_data_if_its_route_has_a_session_layer() {
    let sessions_everywhere = shop().layer(map_request(find_user));

    for (app, text) in [(shop(), "prices for a guest"), (sessions_everywhere, "prices for ada")] {
        visit(&app, "/prices", "ada").await;

        let page = visit(&app, "/prices", "bob").await;
        assert!(page.is_cached);
        assert_eq!(page.text, text);
        assert_eq!(visit(&app, "/orders", "bob").await.text, "orders of bob");
    }
}
