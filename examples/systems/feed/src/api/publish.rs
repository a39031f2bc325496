//! Checks new posts and boosts.

use std::sync::Arc;

use axum::extract::Path;
use common::routes::{Routes, post};
use http::HeaderMap;

use super::params::{Params, check_text};
use super::{caller::Caller, entities::Answer, text};
use crate::app::App;
use crate::error::{FeedError, Result};
use crate::tables::Content;
use crate::tables::publish::{self, NewPost};

pub(super) const MAX_CHARACTERS: usize = 500;
pub(super) const MAX_MEDIA: usize = 4;
const MAX_MENTIONS: usize = 20;

pub(super) fn routes() -> Routes<Arc<App>> {
    Routes::new()
        .route("/api/v1/statuses", post(create))
        .route("/api/v1/statuses/{id}/reblog", post(boost))
}

async fn create(caller: Caller, headers: HeaderMap, params: Params) -> Answer {
    refuse_unsupported(&params)?;
    let mut new = NewPost {
        content: content(&caller.app, &params).await?,
        media: params.ids("media_ids", MAX_MEDIA)?,
        ..NewPost::default()
    };
    if new.content.text.is_empty() && new.media.is_empty() {
        return Err(FeedError::invalid("status", "a text, or else `media_ids`"));
    }
    if let Some(key) = headers.get("idempotency-key").filter(|key| !key.is_empty()) {
        let key = key.to_str().map_err(|_| FeedError::invalid("Idempotency-Key", "ASCII"))?;
        new.idempotency_key = Some(check_text("Idempotency-Key", key, 255)?.to_owned());
    }
    if let Some(id) = params.number("in_reply_to_id")? {
        let parent = caller.app.original(id).await?;
        (new.reply_to, new.content.reply_to_person) = (Some(parent.id), Some(parent.author));
    }
    store(&caller, new).await
}

async fn boost(caller: Caller, Path(id): Path<i64>, params: Params) -> Answer {
    refuse_unsupported(&params)?;
    let boost_of = Some(caller.app.original(id).await?.id);
    store(&caller, NewPost { boost_of, ..NewPost::default() }).await
}

async fn store(caller: &Caller, new: NewPost) -> Answer {
    let new = NewPost { id: caller.app.ids.next().await?, author: caller.id, ..new };
    let id = caller.app.write(|write| Box::pin(publish::add(write, new))).await?;
    caller.status(id).await
}

/// Ignoring one of these parameters would publish something that the author did not intend.
fn refuse_unsupported(params: &Params) -> Result<()> {
    if params.all("visibility").any(|visibility| visibility != "public") {
        return Err(FeedError::invalid(
            "visibility",
            "public, the only one that this server supports",
        ));
    }
    match ["scheduled_at", "poll", "quoted_status_id"]
        .into_iter()
        .find(|name| params.get(name).is_some())
    {
        Some(name) => Err(FeedError::Invalid(format!("This server does not support `{name}`."))),
        None => Ok(()),
    }
}

async fn content(app: &App, params: &Params) -> Result<Content> {
    let text = params.text("status", MAX_CHARACTERS)?.trim().to_owned();
    let warning = params.text("spoiler_text", MAX_CHARACTERS)?.to_owned();
    let language = Some(params.text("language", 12)?.to_owned()).filter(|code| !code.is_empty());
    let sensitive = params.flag("sensitive")? || !warning.is_empty();
    let (names, mut mentions) = (text::mentions(&text), Vec::new());
    if names.len() > MAX_MENTIONS {
        return Err(FeedError::invalid("status", format!("at most {MAX_MENTIONS} mentions")));
    }
    for name in names {
        mentions.extend(app.person_named(&name).await?.map(|id| (id, name)));
    }
    Ok(Content { text, warning, sensitive, language, mentions, ..Content::default() })
}
