//! The feed, and the other lists of posts.

use std::sync::Arc;

use axum::Json;
use axum::response::{IntoResponse, Response};
use common::routes::{Routes, get};
use serde_json::{Value, json};

use super::access::{Access, Me, Viewer};
use super::paging::{List, Paging};
use super::params::Segment;
use super::{HEAVY, PAGE};
use crate::app::App;
use crate::db::posts::Filter;
use crate::error::Result;
use crate::ids::{Cursor, Window};
use crate::post::PostId;
use crate::user::UserId;
use crate::{db, ranking, timeline};

pub(super) fn routes(access: &Access) -> Routes<Arc<App>> {
    let statuses = |route| access.read("read:statuses", route).cost(PAGE);
    let lists = |route| access.read("read:lists", route);

    Routes::new()
        .route("/api/v1/timelines/home", statuses(get(home)))
        .route("/api/v1/timelines/public", statuses(get(public)))
        .route("/api/v1/timelines/tag/{hashtag}", statuses(get(tagged)))
        .route("/api/v1/accounts/{id}/statuses", statuses(get(of_user)))
        .route("/api/v1/favourites", access.read("read:favourites", get(liked)).cost(PAGE))
        .route("/api/v1/timelines/list/1", lists(get(top)).cost(HEAVY))
        .route("/api/v1/lists", lists(get(async |_: Me| Json([top_list()]))))
        .route("/api/v1/lists/1", lists(get(async |_: Me| Json(top_list()))))
}

async fn home(viewer: Viewer, Me(me): Me, paging: Paging) -> Result<Response> {
    let ids = timeline::page(&viewer.app.db, me, paging.window).await?;
    respond(&viewer, ids, &paging).await
}

/// Returns the list "Top", which is how we offer the ranked feed. Mastodon has no ranked feed, but
/// its clients can show lists.
fn top_list() -> Value {
    json!({ "id": "1", "title": "Top", "replies_policy": "followed", "exclusive": false })
}

/// Responds with the ranked feed. It has only one page, because the order changes with each
/// reaction, and a second page would skip and repeat posts.
async fn top(viewer: Viewer, Me(me): Me, paging: Paging) -> Result<Response> {
    if paging.params.get("max_id").is_some() {
        return Ok(nothing());
    }

    let window = Window { is_forward: false, ..paging.window };
    let (order, ids) = match ranking::top(&viewer.app, me, window).await {
        Some(ids) => ("ranked", ids),
        None => ("plain", timeline::page(&viewer.app.db, me, window).await?),
    };

    let rows = viewer.rows(&ids, Vec::new()).await?;
    let statuses = List::without_excess(ids.iter().filter_map(|&id| rows.status(id)));
    Ok(([("feed-order", order)], Json(statuses)).into_response())
}

async fn public(viewer: Viewer, paging: Paging) -> Result<Response> {
    of_everybody(&viewer, None, &paging).await
}

async fn tagged(viewer: Viewer, Segment(tag): Segment<String>, paging: Paging) -> Result<Response> {
    paging.params.reject(&["any", "all", "none"])?;
    of_everybody(&viewer, Some(tag.to_lowercase()), &paging).await
}

async fn of_everybody(
    viewer: &Viewer,
    hashtag: Option<String>,
    paging: &Paging,
) -> Result<Response> {
    // In Mastodon's API, `remote` asks for only the posts from other servers. This server does not
    // federate, so it has none.
    if paging.params.flag("remote") {
        return Ok(nothing());
    }

    let only_media = paging.params.flag("only_media");
    let filter = Filter { hashtag, only_media, exclude_boosts: true, ..Filter::default() };
    let ids = db::posts::list(&viewer.app.db, &filter, paging.window).await?;
    respond(viewer, ids, paging).await
}

async fn of_user(viewer: Viewer, Segment(id): Segment<UserId>, paging: Paging) -> Result<Response> {
    viewer.require_user(id).await?;
    let params = &paging.params;
    if params.flag("pinned") {
        return Ok(nothing());
    }

    let hashtag = params.text("tagged", 500)?.to_lowercase();
    let filter = Filter {
        author: Some(id),
        hashtag: Some(hashtag).filter(|tag| !tag.is_empty()),
        only_media: params.flag("only_media"),
        exclude_replies: params.flag("exclude_replies"),
        exclude_boosts: params.flag("exclude_reblogs"),
    };
    let ids = db::posts::list(&viewer.app.db, &filter, paging.window).await?;
    respond(&viewer, ids, &paging).await
}

async fn liked(viewer: Viewer, Me(me): Me, paging: Paging) -> Result<Response> {
    let page = db::reactions::liked_by(&viewer.app.db, me, paging.window).await?;
    viewer.status_page(page, &paging).await
}

/// Responds with a list that is sorted by the ids of its posts.
async fn respond(viewer: &Viewer, ids: Vec<PostId>, paging: &Paging) -> Result<Response> {
    let page = ids.into_iter().map(|id| (Cursor(id.0), id)).collect();
    viewer.status_page(page, paging).await
}

fn nothing() -> Response {
    Json(json!([])).into_response()
}
