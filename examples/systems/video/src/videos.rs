//! The routes that list, describe, and delete videos.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query};
use common::Problem;
use common::accounts::Account;
use common::routes::{Routes, delete, get, post};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::app::{App, Shared};
use crate::id::Id;
use crate::media::{DASH, HLS, PLAIN};
use crate::problems::{conflict, line, unknown};
use crate::tables::steps::Attempt;
use crate::tables::videos::{self, List, Video};
use crate::tables::{likes, subscriptions, uploads};

type Answer = Result<Json<Value>, Problem>;

pub(crate) fn routes() -> Routes<Arc<App>> {
    Routes::new()
        .route("/videos", get(published))
        .route("/videos/{id}", [get(one), delete(remove)])
        .route("/videos/{id}/retry", post(retry))
        .route("/subscribed", get(subscribed))
        .route("/unfinished", get(unfinished))
}

/// The position in a list.
#[derive(Deserialize)]
pub(crate) struct Before {
    #[serde(default = "end")]
    pub(crate) before: i64,
}

fn end() -> i64 {
    i64::MAX
}

#[derive(Deserialize)]
struct Filter {
    q: Option<String>,
    owner: Option<String>,
}

async fn published(app: Shared, Query(filter): Query<Filter>, at: Query<Before>) -> Answer {
    let videos = match (filter.q, filter.owner) {
        (Some(words), _) => app.catalog.search(line("q", &words, 255)?).await?,
        (_, Some(owner)) => {
            videos::list(&app.store, List::By(line("owner", &owner, 32)?), at.before).await?
        }
        _ => videos::list(&app.store, List::Newest, at.before).await?,
    };
    describe_all(&app, videos).await
}

async fn subscribed(app: Shared, account: Account, at: Query<Before>) -> Answer {
    let videos = videos::list(&app.store, List::Subscribed(&account.name), at.before).await?;
    describe_all(&app, videos).await
}

async fn unfinished(app: Shared, account: Account, at: Query<Before>) -> Answer {
    let videos = videos::list(&app.store, List::Unfinished(&account.name), at.before).await?;
    describe_all(&app, videos).await
}

async fn one(app: Shared, account: Option<Account>, Path(id): Path<Id>) -> Answer {
    let person = account.map(|account| account.name).unwrap_or_default();
    let video = find(&app, &id, |video| video.is_ready() || video.owner == person).await?;
    let mut answer = describe(&app, &video).await?;
    answer["liked"] = likes::has(&app.store, &id, &person).await?.into();
    answer["subscribed"] = subscriptions::has(&app.store, &person, &video.owner).await?.into();
    Ok(Json(answer))
}

pub(crate) async fn remove(
    app: Shared,
    account: Account,
    Path(id): Path<Id>,
) -> Result<StatusCode, Problem> {
    let video = find(&app, &id, |video| video.owner == account.name).await?;
    videos::delete(&app.store, id).await?;
    app.edge.withdraw(&video.id);
    Ok(StatusCode::NO_CONTENT)
}

async fn retry(app: Shared, account: Account, Path(id): Path<Id>) -> Result<StatusCode, Problem> {
    find(&app, &id, |video| video.owner == account.name).await?;
    app.count_change(&account)?;
    if !videos::retry(&app.store, id).await? {
        return Err(conflict("Only a video that has failed can be tried again."));
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Returns a video, if the caller may use it.
pub(crate) async fn find(
    app: &App,
    id: &Id,
    is_allowed: impl FnOnce(&Video) -> bool,
) -> Result<Video, Problem> {
    videos::find(&app.store, id).await?.filter(is_allowed).ok_or_else(|| unknown("video"))
}

async fn describe_all(app: &App, videos: Vec<Video>) -> Answer {
    let mut answers = Vec::new();
    for video in &videos {
        answers.push(describe(app, video).await?);
    }
    Ok(Json(answers.into()))
}

/// Adds the addresses to a published video, and the progress to all others.
async fn describe(app: &App, video: &Video) -> Result<Value, Problem> {
    let mut answer = json!(video);
    if let Some(files) = video.files() {
        for (field, file) in [("files", ""), ("hls", HLS), ("dash", DASH), ("mp4", PLAIN)] {
            answer[field] = format!("/{files}/{file}").into();
        }
    } else if let Some(name) = video.attempt.clone() {
        let attempt = Attempt { video: video.id.clone(), name };
        answer["steps"] = json!(attempt.steps(&app.store).await?);
    } else if let Some(upload) = uploads::find(&app.store, &video.id, &video.owner).await? {
        answer["upload"] = json!({ "length": upload.length, "offset": upload.received });
    }
    Ok(answer)
}
