//! The routes for likes, comments, and subscriptions.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query};
use common::accounts::{Account, is_name};
use common::routes::{Routes, delete, get, post, put};
use common::{JsonBody, Problem};
use http::{Method, StatusCode};
use serde::Deserialize;

use crate::app::{App, Shared};
use crate::id::Id;
use crate::problems::{conflict, line, unknown};
use crate::tables::comments::{self, Comment};
use crate::tables::likes;
use crate::tables::subscriptions::{self, MAX_PER_PERSON};
use crate::tables::videos::Video;
use crate::videos::{Before, find};

const MAX_COMMENT: usize = 2000;

type Done = Result<StatusCode, Problem>;

pub(crate) fn routes() -> Routes<Arc<App>> {
    Routes::new()
        .route("/videos/{id}/like", [put(like), delete(like)])
        .route("/videos/{id}/comments", [get(list_comments), post(comment)])
        .route("/videos/{id}/comments/{number}", delete(delete_comment))
        .route("/subscriptions/{owner}", [put(subscribe), delete(subscribe)])
}

async fn like(app: Shared, account: Account, method: Method, Path(id): Path<Id>) -> Done {
    app.count_change(&account)?;
    find(&app, &id, Video::is_ready).await?;
    likes::set(&app.store, &id, account.name, method == Method::PUT).await?;
    // If the queue is full, the next like of the video also counts this one.
    let _ = app.like_counts.put(id, ());
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize)]
struct NewComment {
    text: String,
}

async fn comment(
    app: Shared,
    account: Account,
    Path(id): Path<Id>,
    JsonBody(new): JsonBody<NewComment>,
) -> Result<(StatusCode, Json<Comment>), Problem> {
    let text = line("text", &new.text, MAX_COMMENT)?.to_owned();
    app.count_change(&account)?;
    find(&app, &id, Video::is_ready).await?;
    let comment = comments::add(&app.store, id, account.name, text).await?;
    Ok((StatusCode::CREATED, Json(comment.ok_or_else(|| unknown("video"))?)))
}

async fn list_comments(
    app: Shared,
    Path(id): Path<Id>,
    at: Query<Before>,
) -> Result<Json<Vec<Comment>>, Problem> {
    find(&app, &id, Video::is_ready).await?;
    Ok(Json(comments::list(&app.store, &id, at.before).await?))
}

async fn delete_comment(
    app: Shared,
    account: Account,
    Path((id, number)): Path<(Id, i64)>,
) -> Done {
    app.count_change(&account)?;
    let is_deleted = comments::delete(&app.store, &id, number, account.name).await?;
    is_deleted.then_some(StatusCode::NO_CONTENT).ok_or_else(|| unknown("comment"))
}

async fn subscribe(
    app: Shared,
    account: Account,
    method: Method,
    Path(owner): Path<String>,
) -> Done {
    app.count_change(&account)?;
    if !is_name(&owner) || app.accounts.role(&owner).await?.is_none() {
        return Err(unknown("person"));
    }
    if method == Method::DELETE {
        subscriptions::remove(&app.store, account.name, owner).await?;
    } else if !subscriptions::add(&app.store, account.name, owner).await? {
        return Err(conflict(format!("You can have at most {MAX_PER_PERSON} subscriptions.")));
    }
    Ok(StatusCode::NO_CONTENT)
}
