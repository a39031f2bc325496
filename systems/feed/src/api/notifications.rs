//! Lists and clears notifications.

use std::sync::Arc;

use axum::Json;
use axum::response::Response;
use common::routes::{Routes, get, post};
use serde_json::json;

use super::access::{Access, Me, Viewer};
use super::entities::notification_type;
use super::paging::Paging;
use super::params::Params;
use super::{Answer, PAGE, Shared};
use crate::app::App;
use crate::db;
use crate::error::Result;
use crate::notification::Kind;
use crate::user::UserId;

pub(super) fn routes(access: &Access) -> Routes<Arc<App>> {
    Routes::new()
        .route("/api/v1/notifications", access.read("read:notifications", get(list)).cost(PAGE))
        .route("/api/v1/notifications/clear", access.write("write:notifications", post(clear)))
}

async fn list(viewer: Viewer, Me(me): Me, paging: Paging<40>) -> Result<Response> {
    let kinds = kinds(&paging.params);
    let sender = paging.params.number("account_id")?.map(UserId);
    let page = db::notifications::list(&viewer.app.db, me, &kinds, sender, paging.window).await?;

    let posts: Vec<_> = page.iter().filter_map(|one| one.post).collect();
    let rows = viewer.rows(&posts, page.iter().map(|one| one.sender).collect()).await?;
    Ok(paging.respond(page.iter().map(|one| (one.id, rows.notification(one)))))
}

/// Returns the kinds of notification that `types` and `exclude_types` select. Unknown types are
/// ignored, because clients also list types that we never create, such as `poll`.
fn kinds(params: &Params) -> Vec<Kind> {
    let is_in = |list, kind| params.all(list).any(|given| given == notification_type(kind));
    let wants_all = params.get("types").is_none();

    let mut kinds = vec![Kind::Like, Kind::Follow, Kind::Mention, Kind::Boost];
    kinds.retain(|&kind| (wants_all || is_in("types", kind)) && !is_in("exclude_types", kind));
    kinds
}

async fn clear(app: Shared, Me(me): Me) -> Answer {
    db::notifications::clear(&app.db, me).await?;
    Ok(Json(json!({})))
}
