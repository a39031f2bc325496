//! The table of routes, and the page.

mod changes;
mod cursor;
mod files;
mod links;
mod uploads;
mod versions;

use std::sync::Arc;

use axum::middleware::map_response;
use axum::response::Response;
use common::routes::{Route, Routes, any, delete, get, post, put};
use common::{Page, accounts};
use http::HeaderValue;
use http::header::CACHE_CONTROL;

use crate::app::App;
use crate::{cutting, dav};

pub(crate) fn all(app: &Arc<App>) -> Routes {
    let list_of_chunks = |route: Route<_>| route.transfer().max_body(uploads::MAX_JSON as u64);
    let versions = [get(versions::list), post(versions::restore), delete(versions::purge)];

    Routes::new()
        .route("/", get(page()))
        .route("/missing", list_of_chunks(post(uploads::missing)))
        .route("/chunks/{hash}", put(uploads::chunk).transfer().max_body(cutting::MAX_CHUNK as u64))
        .route("/files/{*path}", get(files::download).transfer())
        .route("/files/{*path}", [list_of_chunks(put(uploads::save)), delete(files::delete)])
        .merge(subtree("/folders", &[get(files::list)]))
        .merge(subtree("/versions", &versions))
        .route("/shares", get(links::list))
        .route("/shares/{*path}", [put(links::share), delete(links::revoke)])
        .merge(subtree("/s/{token}", &[any(links::visit).transfer()]))
        // The quota bounds the size of a file.
        .merge(subtree(dav::PREFIX, &[any(dav::serve).transfer().max_body(u64::MAX)]))
        .route("/changes", get(changes::wait).stream())
        .layer(map_response(private))
        .with_state(Arc::clone(app))
}

/// Routes a prefix and all paths below it.
fn subtree(prefix: &str, routes: &[Route<Arc<App>>]) -> Routes<Arc<App>> {
    Routes::new()
        .route(prefix, routes.to_vec())
        .route(&format!("{prefix}/"), routes.to_vec())
        .route(&format!("{prefix}/{{*path}}"), routes.to_vec())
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
