//! `POST /events`, and the input checks that it shares with the ntfy publishing routes.

use std::time::Duration;

use axum::Json;
use common::JsonBody;
use common::accounts::{Account, Role};
use common::problem::{forbidden, invalid};
use http::{HeaderMap, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Shared, access};
use crate::delivery::Priority;
use crate::error::{Result, check_text, unknown};
use crate::fanout::{self, Event};
use crate::templates::{Data, EventType};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewEvent {
    #[serde(rename = "type")]
    kind: String,
    #[serde(rename = "person", alias = "user")]
    recipient: String,
    #[serde(default)]
    data: Data,
    priority: Option<i64>,
    #[serde(default)]
    tags: Vec<String>,
    #[serde(default, with = "voussoir::duration::optional")]
    ttl: Option<Duration>,
}

pub(super) async fn post(
    app: Shared,
    account: Account,
    headers: HeaderMap,
    JsonBody(new): JsonBody<NewEvent>,
) -> Result<(StatusCode, Json<Value>)> {
    let event = Event {
        recipient: access::recipient(&account, &new.recipient)?,
        kind: EventType::parse(&new.kind).ok_or_else(|| unknown("type", &new.kind))?,
        data: new.data,
        priority: new.priority.map_or(Ok(Priority::NORMAL), priority)?,
        tags: tags(new.tags)?,
        ttl: new.ttl,
    };
    if event.ttl.is_some_and(|ttl| ttl < Duration::from_secs(1)) {
        return Err(invalid("ttl", "at least 1s"));
    }

    // Unless the providers are demo providers, users can send only events of the type `message`.
    // Otherwise, a user could trigger an SMS or a mail that seems to come from the shop running
    // this service, such as a forged order confirmation.
    if account.role == Role::User && event.kind != EventType::message() && !app.providers.is_demo()
    {
        return Err(forbidden("Users only send events of the type `message`."));
    }

    let id = fanout::accept(&app, &account, &event, idempotency_key(&headers)?).await?;
    Ok((StatusCode::ACCEPTED, Json(json!({ "id": id }))))
}

pub(super) fn priority(number: i64) -> Result<Priority> {
    Priority::new(number).ok_or_else(|| invalid("priority", "1 to 5"))
}

pub(super) fn tags(tags: Vec<String>) -> Result<Vec<String>> {
    check_text("tags", &tags.join(","), 250)?;
    if tags.iter().any(|tag| tag.is_empty() || tag.contains(',')) {
        return Err(invalid("tags", "strings that are not empty and have no comma"));
    }
    Ok(tags)
}

pub(super) fn idempotency_key(headers: &HeaderMap) -> Result<Option<&str>> {
    match headers.get("idempotency-key").map(|key| key.to_str()) {
        None => Ok(None),
        Some(Ok(key)) if (1..=255).contains(&key.len()) => Ok(Some(key)),
        Some(_) => Err(invalid("Idempotency-Key", "1 to 255 ASCII characters")),
    }
}
