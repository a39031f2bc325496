//! The routes: a JSON API for the page and for sync clients, WebDAV, and share links.

mod conditions;
mod dav;
mod extract;
mod files;
mod mount;
mod pages;
mod shares;
mod uploads;
mod versions;

use std::sync::Arc;

use axum::middleware::map_response;
use axum::response::Response;
use common::routes::{Route, Routes, any, delete, get, post, put};
use http::HeaderValue;
use http::header::CACHE_CONTROL;

use crate::app::App;
use crate::chunking::MAX_CHUNK;

pub(crate) fn routes(app: &Arc<App>) -> Routes {
    let list_of_chunks = |route: Route<_>| route.transfer().max_body(uploads::MAX_JSON as u64);
    let versions =
        [get(versions::list), post(versions::restore).cost(5), delete(versions::purge).cost(5)];

    Routes::new()
        .route("/", get(pages::home()))
        .route("/missing", list_of_chunks(post(uploads::missing)))
        .route("/chunks/{hash}", put(uploads::chunk).transfer().max_body(MAX_CHUNK as u64))
        .route("/uploads", [get(uploads::unfinished), delete(uploads::discard).cost(5)])
        .route("/files/{*path}", get(files::download).transfer())
        .route("/files/{*path}", [list_of_chunks(put(uploads::save)), delete(files::delete)])
        .merge(subtree("/folders", &[get(files::list)]))
        .merge(subtree("/versions", &versions))
        .route("/changes", get(files::changes).stream())
        .route("/shares", get(shares::list))
        .route("/shares/{*path}", [put(shares::share), delete(shares::revoke)])
        .merge(subtree("/s/{link}", &[any(shares::visit).transfer()]))
        // No body limit is needed here, because the user's quota bounds the size of a file.
        .merge(subtree(mount::DAV, &[any(dav::serve).transfer().max_body(u64::MAX)]))
        .layer(map_response(private))
        .with_state(Arc::clone(app))
}

/// Returns routes that match `prefix` and all paths below it.
fn subtree(prefix: &str, routes: &[Route<Arc<App>>]) -> Routes<Arc<App>> {
    Routes::new()
        .route(prefix, routes.to_vec())
        .route(&format!("{prefix}/{{*path}}"), routes.to_vec())
}

/// Adds headers that keep caches from serving a response to other users or after a link is revoked,
/// and that keep other sites from embedding files.
async fn private(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("private, no-cache"));
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
    response
}
