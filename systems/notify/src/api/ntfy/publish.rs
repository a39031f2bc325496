//! The three ways to publish in ntfy: a JSON body, a plain text body, and a `GET` link.

use std::collections::HashMap;

use axum::Json;
use axum::body::Bytes;
use axum::extract::Path;
use common::accounts::Account;
use common::problem::{forbidden, invalid};
use common::time::now;
use common::{JsonBody, Problem, origin};
use http::Method;
use http::header::AUTHORIZATION;
use serde::Deserialize;
use serde_json::Value;

use super::parameters::{Parameters, parse_priority};
use super::{Message, unsupported};
use crate::api::{Shared, access, events};
use crate::app::App;
use crate::error::Result;
use crate::fanout::{self, Event};
use crate::templates::{Data, EventType};

/// The fields of a message that are given in the request body. If the title, text, priority, or
/// tags are missing, they are taken from headers and query parameters.
#[derive(Default, Deserialize)]
pub(super) struct Publication {
    topic: String,
    title: Option<String>,
    message: Option<String>,
    priority: Option<i64>,
    tags: Option<Vec<String>>,
    #[serde(flatten)]
    others: HashMap<String, Value>,
}

pub(super) async fn json(
    app: Shared,
    account: Account,
    parameters: Parameters,
    JsonBody(publication): JsonBody<Publication>,
) -> Result<Json<Message>> {
    publish(&app, &account, &parameters, publication).await
}

pub(super) async fn text(
    app: Shared,
    account: Account,
    Path(topic): Path<String>,
    parameters: Parameters,
    body: Bytes,
) -> Result<Json<Message>> {
    let (body, _, is_malformed) = encoding_rs::UTF_8.decode(&body);
    if is_malformed {
        return Err(invalid("message", "UTF-8"));
    }

    let body = body.trim();
    let message = (!body.is_empty()).then(|| body.to_owned());

    let publication = Publication { topic, message, ..Publication::default() };
    publish(&app, &account, &parameters, publication).await
}

pub(super) async fn link(
    app: Shared,
    account: Account,
    method: Method,
    Path(topic): Path<String>,
    parameters: Parameters,
) -> Result<Json<Message>> {
    // Publishing by link needs extra checks. Any page can make a browser send a `GET` with its
    // cookies, and link previews send `HEAD`. Neither should publish a message.
    if origin::is_foreign(&parameters.headers) {
        return Err(Problem::cross_site());
    }
    if method != Method::GET || !parameters.headers.contains_key(AUTHORIZATION) {
        return Err(forbidden(
            "A link publishes only with GET, and with `Authorization` or `auth`.",
        ));
    }

    publish(&app, &account, &parameters, Publication { topic, ..Publication::default() }).await
}

async fn publish(
    app: &App,
    account: &Account,
    parameters: &Parameters,
    publication: Publication,
) -> Result<Json<Message>> {
    let Publication { topic, title, message, priority, tags, others } = publication;
    let recipient = access::recipient(account, &topic)?;
    unsupported::check(&others, parameters)?;

    let title = title.or_else(|| parameters.get(&["title", "t"])).unwrap_or_default();
    // A header cannot contain a line break, so ntfy lets this parameter spell one as `\n`.
    let text = message.or_else(|| Some(parameters.get(&["message", "m"])?.replace(r"\n", "\n")));
    let text = text.unwrap_or_else(|| "triggered".to_owned());
    let priority = match priority {
        None | Some(0) => {
            parse_priority(&parameters.get(&["priority", "prio", "p"]).unwrap_or_default())?
        }
        Some(number) => events::priority(number)?,
    };
    let tags = events::tags(tags.unwrap_or_else(|| parameters.list(&["tags", "tag", "ta"])))?;

    let mut data = Data::new();
    data.insert("title".to_owned(), title.as_str().into());
    data.insert("message".to_owned(), text.as_str().into());
    let event = Event { kind: EventType::message(), recipient, data, priority, tags, ttl: None };

    let key = events::idempotency_key(&parameters.headers)?;
    let id = fanout::accept(app, account, &event, key).await?;

    let Event { recipient: topic, tags, .. } = event;
    Ok(Json(Message { id, time: now() / 1000, topic, title, text, priority, tags }))
}
