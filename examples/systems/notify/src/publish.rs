//! Publishing in the protocol of ntfy. A topic is the name of a person, and a message is an event of the
//! type `message`.

use std::collections::HashMap;

use axum::Json;
use axum::extract::{Path, rejection::StringRejection};
use common::accounts::Account;
use common::problem::invalid;
use common::time::now;
use common::{JsonBody, Problem};
use serde::Deserialize;
use serde_json::Value;

use crate::app::{App, Shared};
use crate::delivery::NORMAL;
use crate::events::{self, Event};
use crate::ntfy::{Message, Parameters};
use crate::templates::Data;

/// The features of ntfy without which a message would arrive incomplete, too early, or in the wrong place.
const UNSUPPORTED: [&str; 13] = [
    "attach", "a", "filename", "file", "f", "delay", "at", "in", "email", "e-mail", "mail", "e",
    "call",
];

#[derive(Default, Deserialize)]
pub(crate) struct Publication {
    topic: String,
    title: Option<String>,
    message: Option<String>,
    priority: Option<i64>,
    tags: Option<Vec<String>>,
    #[serde(flatten)]
    others: HashMap<String, Value>,
}

pub(crate) async fn json(
    app: Shared,
    account: Account,
    parameters: Parameters,
    JsonBody(publication): JsonBody<Publication>,
) -> Result<Json<Message>, Problem> {
    publish(&app, account, &parameters, publication).await
}

pub(crate) async fn text(
    app: Shared,
    account: Account,
    Path(topic): Path<String>,
    parameters: Parameters,
    body: Result<String, StringRejection>,
) -> Result<Json<Message>, Problem> {
    let body = body.map_err(|_| invalid("message", "at most 4096 bytes of UTF-8"))?;
    let message = Some(body.trim().to_owned()).filter(|body| !body.is_empty());
    publish(&app, account, &parameters, Publication { topic, message, ..Default::default() }).await
}

async fn publish(
    app: &App,
    account: Account,
    parameters: &Parameters,
    publication: Publication,
) -> Result<Json<Message>, Problem> {
    let Publication { topic, title, message, priority, tags, others } = publication;
    // Some clients send all fields, with null, "", or 0 in the unused ones.
    let is_set = |value: &Value| !value.is_null() && value != "";
    let priority = priority.filter(|&priority| priority != 0);
    let is_used =
        |name: &&str| others.get(*name).is_some_and(is_set) || parameters.get(&[name]).is_some();
    if let Some(name) = UNSUPPORTED.into_iter().find(is_used) {
        return Err(invalid(name, "no value, because this service lacks that feature of ntfy"));
    }
    let title = title.or_else(|| parameters.get(&["title", "t"])).unwrap_or_default();
    let message = message.or_else(|| parameters.get(&["message", "m"]));
    let message = message.unwrap_or_else(|| "triggered".to_owned());
    let priority = priority.map_or_else(|| priority_of(parameters), Ok)?;
    let tags = tags.unwrap_or_else(|| {
        let tags = parameters.get(&["tags", "tag", "ta"]).unwrap_or_default();
        tags.split(',').map(str::trim).filter(|tag| !tag.is_empty()).map(str::to_owned).collect()
    });
    let data = [("title", &title), ("message", &message)];
    let data = Data::from_iter(data.map(|(field, text)| (field.into(), text.as_str().into())));
    let event =
        Event { kind: "message".to_owned(), person: topic, data, priority: Some(priority), tags };
    let id = events::accept(app, account, &parameters.headers, &event).await?;
    let Event { person: topic, tags, .. } = event;
    Ok(Json(Message { id, time: now() / 1000, topic, title, text: message, priority, tags }))
}

fn priority_of(parameters: &Parameters) -> Result<i64, Problem> {
    let name = parameters.get(&["priority", "prio", "p"]).unwrap_or_default();
    match name.to_lowercase().as_str() {
        "1" | "min" => Ok(1),
        "2" | "low" => Ok(2),
        "3" | "default" | "" => Ok(NORMAL),
        "4" | "high" => Ok(4),
        "5" | "max" | "urgent" => Ok(5),
        // Browsers send a header `Priority` with another meaning (RFC 9218).
        other if other.starts_with("u=") => Ok(NORMAL),
        _ => Err(invalid("priority", "1 to 5, min, low, default, high, max, or urgent")),
    }
}
