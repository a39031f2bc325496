//! The pages, the script for other websites, and the OpenSearch description. Their files are in the
//! `web` directory.

use std::sync::LazyLock;

use axum::response::IntoResponse;
use common::{Page, Problem, origin};
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderMap, StatusCode};

/// The script that adds suggestions to a search box.
const WIDGET: &str = include_str!("../../web/widget.js");

pub(super) static HOME: LazyLock<Page> = LazyLock::new(|| {
    let page = Page::new(
        "suggest",
        include_str!("../../web/home.css"),
        include_str!("../../web/home.html"),
        &[include_str!("../../web/home.js"), WIDGET].concat(),
    );
    page.with_head(include_str!("../../web/head.html")).with_primitives(&[
        ("Suggester", "suggest/src/suggestions.rs"),
        ("Fuzzy", "suggest/src/spelling.rs"),
        ("DecayedWeight", "suggest/src/index.rs"),
    ])
});

pub(super) static MODERATION: LazyLock<Page> = LazyLock::new(|| {
    Page::new(
        "Moderation",
        include_str!("../../web/moderation.css"),
        include_str!("../../web/moderation.html"),
        include_str!("../../web/moderation.js"),
    )
    .with_primitives(&[("Suggester", "suggest/src/suggestions.rs")])
});

pub(super) async fn widget() -> impl IntoResponse {
    ([(CONTENT_TYPE, "text/javascript; charset=utf-8"), (CACHE_CONTROL, "max-age=3600")], WIDGET)
}

/// Returns the OpenSearch description, filled in with the origin under which the browser has
/// reached us.
pub(super) async fn description(headers: HeaderMap) -> Result<impl IntoResponse, Problem> {
    let Some(origin) = origin::own(&headers) else {
        let detail = "The header `Host` is missing or invalid.";
        return Err(Problem::new(StatusCode::BAD_REQUEST, "suggest:invalid-host", detail));
    };

    let description = include_str!("../../web/opensearch.xml").replace("ORIGIN", &origin);
    Ok(([(CONTENT_TYPE, "application/opensearchdescription+xml")], description))
}
