//! Status callbacks, in which providers report what became of a message. Callbacks can arrive more
//! than once, and in any order.

use axum::body::Bytes;
use axum::extract::Path;
use common::Problem;
use common::problem::{forbidden, invalid};
use http::{HeaderMap, StatusCode};
use serde::Deserialize;

use super::Shared;
use crate::db::deliveries::Record;
use crate::delivery::{DeliveryId, State};
use crate::error::{Result, check_text, unknown};
use crate::user::{Mode, Preference};
use crate::{db, digest};

/// The states that a provider can report.
const STATES: [State; 6] = [
    State::Undelivered,
    State::Delivered,
    State::Bounced,
    State::Opened,
    State::Clicked,
    State::Unsubscribed,
];

#[derive(Deserialize)]
struct Report {
    id: DeliveryId,
    state: String,
}

pub(super) async fn post(
    app: Shared,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<()> {
    let provider = app
        .providers
        .named(&name)
        .filter(|provider| provider.secret.as_ref().is_some_and(|it| it.verifies(&headers, &body)))
        .ok_or_else(|| forbidden("The signature is missing, wrong, or older than 5 minutes."))?;
    let channel = provider.channel;
    let (id, state) = parse(&body)?;

    let mut tx = app.db.begin().await?;
    let found = db::deliveries::lock(&mut tx, &id, channel).await?;
    let Record { delivery, state: before, provider: sender } =
        found.ok_or_else(|| unknown("delivery", id.as_str()))?;

    // Refuse a failure report while the delivery is still pending. If the provider's response to
    // our call was lost, a retry is due, and storing the failure would cancel that retry.
    if state == State::Undelivered && before.is_pending() {
        let detail = "The delivery has not ended yet. Report its failure again later.";
        return Err(Problem::new(StatusCode::CONFLICT, "notify:still-pending", detail));
    }
    // Ignore reports that would not advance the state. Also ignore a failure report if a different
    // provider has sent the message, because that provider's copy may still arrive.
    let is_failure = matches!(state, State::Undelivered | State::Bounced);
    if state <= before || (is_failure && sender.is_some_and(|sender| sender != name)) {
        return Ok(tx.commit().await?);
    }

    db::deliveries::report(&mut tx, &id, state, &name).await?;

    if is_failure && digest::is_mail(&delivery) {
        digest::move_to_app(&mut tx, &delivery).await?;
    }
    if state == State::Unsubscribed {
        let opt_out =
            Preference { kind: Preference::ALL_TYPES.to_owned(), channel, mode: Mode::Off };
        tx.execute(db::users::set_preference(&delivery.recipient, &opt_out)).await?;
    }

    tx.commit().await?;

    app.metrics.count(channel, state);
    Ok(())
}

fn parse(body: &[u8]) -> Result<(DeliveryId, State)> {
    let report = serde_json::from_slice::<Report>(body);
    let Report { id, state } = report.map_err(|_| invalid("body", "an `id` and a `state`"))?;
    check_text("id", id.as_str(), 64)?;

    let known = STATES.into_iter().find(|known| known.name() == state);
    Ok((id, known.ok_or_else(|| invalid("state", STATES.map(State::name).join(", ")))?))
}
