//! Lists, renames, and deletes tags. A tag exists while a link has it.

use axum::Json;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::{Answer, not_found, problem};
use super::links::summary;
use super::parameters::{MAX_PAGE, Parameters};
use crate::app::Context;
use crate::check;
use crate::tables::reports::{Filter, Tag};
use crate::tables::tags;

pub(super) async fn list(context: Context, parameters: Parameters) -> Answer {
    page(&context, parameters, |(tag, ..)| tag.into()).await
}

pub(super) async fn statistics(context: Context, parameters: Parameters) -> Answer {
    let describe = |(tag, links, clicks)| json!({ "tag": tag, "shortUrlsCount": links, "visitsSummary": summary(clicks) });
    page(&context, parameters, describe).await
}

async fn page(context: &Context, parameters: Parameters, describe: fn(Tag) -> Value) -> Answer {
    let (page, reports) = (parameters.page(MAX_PAGE)?, &context.app.reports);
    let tags = reports.tags(&page.limit()).await?;
    let total = reports.count("(select distinct tag from tags) t", &Filter::default()).await?;
    Ok(page.answer("tags", tags.into_iter().map(describe), total))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Renaming {
    old_name: String,
    new_name: String,
}

pub(super) async fn rename(context: Context, names: Json<Renaming>) -> Answer<StatusCode> {
    let (old, new) = (check::tag(&names.old_name)?, check::tag(&names.new_name)?);
    if tags::rename(&context.app.store, &old, &new).await? {
        return Ok(StatusCode::NO_CONTENT);
    }
    Err(match context.app.reports.count("tags", &Filter::new("tag = ?", old)).await? {
        0 => not_found("tag"),
        _ => problem(StatusCode::CONFLICT, "tag-conflict", "Another tag has this name."),
    })
}

pub(super) async fn delete(context: Context, mut parameters: Parameters) -> Answer<StatusCode> {
    for tag in parameters.take_all("tags[]") {
        tags::delete(&context.app.store, &check::tag(&tag)?).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}
