//! The table of routes, and the page.

mod changes;
mod cursor;
mod files;
mod links;
mod uploads;
mod versions;

use std::sync::Arc;

use axum::Router;
use axum::middleware::map_response;
use axum::response::Response;
use axum::routing::{MethodRouter, any, get, post, put};
use common::{Metrics, Page, accounts};
use http::HeaderValue;
use http::header::CACHE_CONTROL;

use crate::app::App;
use crate::{cutting, dav};

pub(crate) fn all(app: &Arc<App>, metrics: &Metrics) -> Router {
    let routes = Router::new()
        .route("/", get(page()))
        .route("/missing", post(uploads::missing))
        .route("/chunks/{hash}", put(uploads::chunk))
        .route("/files/{*path}", get(files::download).put(uploads::save).delete(files::delete))
        .merge(subtree("/folders", get(files::list)))
        .merge(subtree(
            "/versions",
            get(versions::list).post(versions::restore).delete(versions::purge),
        ))
        .route("/shares", get(links::list))
        .route("/shares/{*path}", put(links::share).delete(links::revoke))
        .merge(subtree("/s/{token}", any(links::visit)))
        .merge(subtree(dav::PREFIX, any(dav::serve)));
    // A request that waits for changes is not slow, so it does not count for the objective.
    let waiting = Router::new().route("/changes", get(changes::wait)).with_state(Arc::clone(app));
    metrics.watch(routes.with_state(Arc::clone(app))).merge(waiting).layer(map_response(private))
}

/// Routes a prefix and all paths below it.
fn subtree(prefix: &str, handlers: MethodRouter<Arc<App>>) -> Router<Arc<App>> {
    Router::new()
        .route(prefix, handlers.clone())
        .route(&format!("{prefix}/"), handlers.clone())
        .route(&format!("{prefix}/{{*path}}"), handlers)
}

/// Keeps caches from answering for other people or for a revoked link, and other sites from embedding files.
async fn private(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("private, no-cache"));
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
    response
}

fn page() -> Page {
    let script = [
        &format!("const CUTTING = {};\n", cutting::constants()),
        include_str!("page/cutting.js"),
        include_str!("page/client.js"),
        include_str!("page/elements.js"),
        include_str!("page/uploads.js"),
        include_str!("page/page.js"),
    ];
    Page::new(
        "Files",
        include_str!("page/style.css"),
        include_str!("page/page.html"),
        &script.concat(),
    )
    .with_head(accounts::SIGN_IN)
}
