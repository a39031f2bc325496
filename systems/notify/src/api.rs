//! The HTTP routes: our own JSON API, and the protocol of ntfy.

mod access;
mod callbacks;
mod events;
mod ntfy;
mod operators;
mod users;

use std::sync::Arc;

use common::routes::{Routes, get, post};
use common::{Page, accounts};

use crate::app::App;

/// The maximum size of a request body, in bytes.
const MAX_BODY: u64 = 64 * 1024;

type Shared = axum::extract::State<Arc<App>>;

pub(crate) fn routes(app: &Arc<App>) -> Routes {
    let page = Page::new(
        "Notifications",
        include_str!("../web/home.css"),
        include_str!("../web/home.html"),
        include_str!("../web/home.js"),
    )
    .with_head(accounts::SIGN_IN)
    .with_primitives(&[
        ("Policy", "notify/src/provider.rs"),
        ("Backoff", "notify/src/failover.rs"),
        ("SlidingWindowLog", "notify/src/rate_limit.rs"),
    ]);

    Routes::new()
        .route("/", get(async || page))
        .route("/events", post(events::post).max_body(MAX_BODY))
        .route("/callbacks/{provider}", post(callbacks::post).max_body(MAX_BODY))
        .merge(users::routes())
        .merge(operators::routes())
        .merge(app.jobs.routes())
        .merge(ntfy::routes())
        .with_state(Arc::clone(app))
}
