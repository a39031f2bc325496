//! Providers report what became of a message. Their reports can be repeated and out of order.

use axum::body::Bytes;
use axum::extract::Path;
use common::Problem;
use common::problem::{forbidden, invalid};
use http::HeaderMap;
use serde::Deserialize;

use crate::app::Shared;
use crate::delivery::State;
use crate::problems::{check_text, unknown};
use crate::tables::deliveries;

#[derive(Deserialize)]
struct Report {
    id: String,
    state: State,
}

pub(crate) async fn post(
    app: Shared,
    name: Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<(), Problem> {
    let provider = app
        .providers
        .named(&name)
        .filter(|provider| provider.secret.as_ref().is_some_and(|it| it.verifies(&headers, &body)))
        .ok_or_else(|| forbidden("The signature is missing, wrong, or older than 5 minutes."))?;
    let report = serde_json::from_slice::<Report>(&body).ok().filter(|it| it.state > State::Sent);
    let expected = "an `id`, and the `state` delivered, opened, clicked, or unsubscribed";
    let Report { id, state } = report.ok_or_else(|| invalid("body", expected))?;
    check_text("id", &id, 64)?;
    let found = deliveries::report(&app.store, id.clone(), provider.channel, &name, state).await?;
    if found { Ok(()) } else { Err(unknown("delivery", &id)) }
}
