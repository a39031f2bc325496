//! Lists, renames, and deletes tags.

use axum::Json;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::{Answer, not_found, problem};
use super::links::summary;
use super::parameters::{MAX_PAGE, Parameters, paginated};
use crate::api::caller::Caller;
use crate::api::validate;
use crate::db;
use crate::db::tags::TagSummary;
use crate::error::Result;

pub(super) async fn list(caller: Caller, parameters: Parameters) -> Answer {
    list_as(&caller, parameters, |summary| summary.tag.into()).await
}

pub(super) async fn statistics(caller: Caller, parameters: Parameters) -> Answer {
    list_as(&caller, parameters, |TagSummary { tag, links, clicks }| {
        json!({ "tag": tag, "shortUrlsCount": links, "visitsSummary": summary(clicks) })
    })
    .await
}

async fn list_as(
    caller: &Caller,
    parameters: Parameters,
    describe: fn(TagSummary) -> Value,
) -> Answer {
    let page = parameters.into_page(MAX_PAGE)?;
    let tags = db::tags::list(&caller.app.db, page).await?;
    let total = db::tags::count(&caller.app.db).await?;
    Ok(paginated("tags", tags.into_iter().map(describe), page, total))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Renaming {
    old_name: String,
    new_name: String,
}

/// Renames a tag. No cached links have to be invalidated, because redirects do not use tags.
pub(super) async fn rename(caller: Caller, Json(names): Json<Renaming>) -> Result<StatusCode> {
    let old = validate::tag(&names.old_name)?;
    let new = validate::tag(&names.new_name)?;

    if db::tags::rename(&caller.app.db, &old, &new).await? {
        return Ok(StatusCode::NO_CONTENT);
    }

    if db::tags::exists(&caller.app.db, &old).await? {
        return Err(problem(StatusCode::CONFLICT, "tag-conflict", "Another tag has this name."));
    }
    Err(not_found("tag"))
}

pub(super) async fn delete(caller: Caller, mut parameters: Parameters) -> Result<StatusCode> {
    let tags = parameters.take_all("tags[]");
    let tags: Vec<_> = tags.iter().map(|tag| validate::tag(tag)).collect::<Result<_>>()?;

    db::tags::delete(&caller.app.db, &tags).await?;
    Ok(StatusCode::NO_CONTENT)
}
