//! Accepts an event: checks it, fills in its templates, and stores one delivery for each channel.

use std::sync::atomic::Ordering::Relaxed;

use axum::Json;
use base64::prelude::{BASE64_STANDARD, Engine};
use common::accounts::Account;
use common::jobs::Key;
use common::problem::invalid;
use common::time::now;
use common::{JsonBody, Problem, trace};
use http::{HeaderMap, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::app::{App, Shared};
use crate::delivery::{Delivery, NORMAL, URGENT, new_event_id};
use crate::problems::check_text;
use crate::tables::deliveries::{self, Once};
use crate::templates::{self, Content, Data};

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Event {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) person: String,
    #[serde(default)]
    pub(crate) data: Data,
    pub(crate) priority: Option<i64>,
    #[serde(default)]
    pub(crate) tags: Vec<String>,
}

pub(crate) async fn post(
    app: Shared,
    account: Account,
    headers: HeaderMap,
    JsonBody(event): JsonBody<Event>,
) -> Result<(StatusCode, Json<Value>), Problem> {
    let id = accept(&app, account, &headers, &event).await?;
    Ok((StatusCode::ACCEPTED, Json(json!({ "id": id }))))
}

/// Returns the id of the event when it is on the disk.
pub(crate) async fn accept(
    app: &App,
    account: Account,
    headers: &HeaderMap,
    event: &Event,
) -> Result<String, Problem> {
    app.authorize(&account, &event.person).await?;
    let id = new_event_id();
    let fingerprint = BASE64_STANDARD.encode(&Sha256::digest(json!(event).to_string())[..12]);
    let result = format!("{id}{fingerprint}");
    let once =
        idempotency_key(headers)?.map(|key| Once { account: account.name.clone(), key, result });
    let first = match (add(app, &account, &id, event, once.clone()).await, once) {
        (Ok(Key::New), _) => return Ok(id),
        (Ok(Key::Used(first)), _) => first,
        // The first copy may have arrived before the template changed or the queue filled up.
        (Err(problem), Some(once)) => once.first_result(&app.store).await?.ok_or(problem)?,
        (Err(problem), None) => return Err(problem),
    };
    let first_id = first.strip_suffix(&fingerprint).map(str::to_owned);
    first_id.ok_or_else(|| invalid("Idempotency-Key", "a new key for a different event"))
}

async fn add(
    app: &App,
    account: &Account,
    id: &str,
    event: &Event,
    once: Option<Once>,
) -> Result<Key, Problem> {
    app.count_request(account)?;
    let deliveries = deliveries_of(app, id, event).await?;
    check_room(app, event)?;
    let key = deliveries::add(&app.store, deliveries, once).await?;
    if key == Key::New && trace::current().is_some() {
        tracing::info!(event = id, "accepted an event");
    }
    Ok(key)
}

async fn deliveries_of(app: &App, id: &str, event: &Event) -> Result<Vec<Delivery>, Problem> {
    let priority = event.priority.unwrap_or(NORMAL);
    if !(1..=URGENT).contains(&priority) {
        return Err(invalid("priority", "1 to 5"));
    }
    check_text("tags", &event.tags.join(","), 250)?;
    if event.tags.iter().any(|tag| tag.is_empty() || tag.contains(',')) {
        return Err(invalid("tags", "texts that are not empty and have no comma"));
    }
    let templates = app.templates(&event.kind).await?;
    let contents = templates::render(&templates, &event.person, event.data.clone())?;
    let deliveries = contents.into_iter().map(|(channel, Content { title, text })| Delivery {
        id: channel.delivery_id(id),
        channel,
        person: event.person.clone(),
        kind: event.kind.clone(),
        priority,
        title,
        text,
        tags: event.tags.clone(),
        at: now(),
        trace: trace::current(),
    });
    Ok(deliveries.collect())
}

fn check_room(app: &App, event: &Event) -> Result<(), Problem> {
    let max =
        i64::from(app.options.max_queued) * if event.priority == Some(URGENT) { 2 } else { 1 };
    if app.queued.load(Relaxed) >= max {
        let detail = format!("At least {max} messages are waiting. Try again later.");
        return Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, "notify:queue-full", detail));
    }
    Ok(())
}

fn idempotency_key(headers: &HeaderMap) -> Result<Option<String>, Problem> {
    match headers.get("idempotency-key").map(|key| key.to_str()) {
        None => Ok(None),
        Some(Ok(key)) if (1..=255).contains(&key.len()) => Ok(Some(key.to_owned())),
        Some(_) => Err(invalid("Idempotency-Key", "1 to 255 ASCII characters")),
    }
}
