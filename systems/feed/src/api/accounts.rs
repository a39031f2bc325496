//! The routes for viewing and following users, which Mastodon calls accounts.

use std::collections::HashMap;
use std::sync::Arc;

use axum::Json;
use axum::response::Response;
use common::routes::{Routes, get, post};
use serde_json::{Value, json};

use super::access::{Access, Me, Viewer};
use super::paging::Paging;
use super::params::{Params, Segment, unsupported};
use super::{Answer, PAGE, Shared};
use crate::app::App;
use crate::error::Result;
use crate::user::UserId;
use crate::{db, follows};

pub(super) fn routes(access: &Access) -> Routes<Arc<App>> {
    let read = |route| access.read("read:accounts", route);
    let write = |route| access.write("write:follows", route);

    Routes::new()
        .route("/api/v1/accounts/verify_credentials", access.read("profile", get(own)))
        .route("/api/v1/accounts/relationships", access.read("read:follows", get(relationships)))
        .route("/api/v1/accounts/{id}", read(get(show)))
        .route("/api/v1/accounts/{id}/followers", read(get(followers)).cost(PAGE))
        .route("/api/v1/accounts/{id}/following", read(get(following)).cost(PAGE))
        .route("/api/v1/accounts/{id}/follow", write(post(follow)))
        .route("/api/v1/accounts/{id}/unfollow", write(post(unfollow)))
}

async fn own(viewer: Viewer, Me(me): Me) -> Answer {
    let mut account = viewer.account(me).await?;
    account["source"] = json!({
        "privacy": "public", "sensitive": false, "language": null, "note": "", "fields": [],
        "follow_requests_count": 0,
    });
    Ok(account)
}

async fn show(viewer: Viewer, Segment(id): Segment<UserId>) -> Answer {
    viewer.account(id).await
}

async fn followers(
    viewer: Viewer,
    Segment(id): Segment<UserId>,
    paging: Paging<40>,
) -> Result<Response> {
    viewer.require_user(id).await?;
    let page = db::follows::followers(&viewer.app.db, id, paging.window).await?;
    viewer.account_page(page, &paging).await
}

async fn following(
    viewer: Viewer,
    Segment(id): Segment<UserId>,
    paging: Paging<40>,
) -> Result<Response> {
    viewer.require_user(id).await?;
    let page = db::follows::following(&viewer.app.db, id, paging.window).await?;
    viewer.account_page(page, &paging).await
}

async fn follow(
    app: Shared,
    Me(me): Me,
    Segment(other): Segment<UserId>,
    params: Params,
) -> Answer {
    params.reject(&["languages"])?;
    if params.flag("notify") {
        return Err(unsupported("notify"));
    }

    follows::follow(&app, me, other, params.boolean("reblogs")).await?;
    Ok(Json(describe(&app, me, &[other]).await?[0].take()))
}

async fn unfollow(app: Shared, Me(me): Me, Segment(other): Segment<UserId>) -> Answer {
    follows::unfollow(&app, me, other).await?;
    Ok(Json(describe(&app, me, &[other]).await?[0].take()))
}

async fn relationships(app: Shared, Me(me): Me, params: Params) -> Answer {
    let others: Vec<_> = params.numbers("id", 100)?.into_iter().map(UserId).collect();
    describe(&app, me, &others).await.map(Json)
}

/// Returns Mastodon's `Relationship` entity between `me` and each user in `others`.
async fn describe(app: &App, me: UserId, others: &[UserId]) -> Result<Value> {
    let followed = db::follows::followed_among(&app.db, me, others).await?;
    let shows_boosts: HashMap<_, _> = followed.into_iter().collect();
    let followers = db::follows::followers_among(&app.db, me, others).await?;

    let relationship = |id: &UserId| {
        json!({
            "id": id.to_string(),
            "following": shows_boosts.contains_key(id),
            "showing_reblogs": shows_boosts.get(id) == Some(&true),
            "followed_by": followers.contains(id),
            // Constants for features that we do not support.
            "notifying": false, "requested": false, "requested_by": false, "languages": null,
            "blocking": false, "blocked_by": false, "domain_blocking": false,
            "muting": false, "muting_notifications": false, "endorsed": false, "note": "",
        })
    };
    Ok(others.iter().map(relationship).collect())
}
