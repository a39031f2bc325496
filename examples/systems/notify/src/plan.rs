//! Decides what happens to a delivery. The decision is made right before each attempt, so an opt-out or
//! the start of quiet hours also stops messages that are queued.

use common::Error;
use common::time::now;
use voussoir::ratelimit::Key;

use crate::app::App;
use crate::delivery::{Channel, DIGEST, Delivery, Mode, State};
use crate::person::Addresses;
use crate::tables::{Record, deliveries};

pub(crate) enum Plan {
    End(State),
    Digest,
    Inbox,
    Hold,
    Send { to: String },
}

pub(crate) async fn decide(app: &App, record: &Record) -> Result<Plan, Error> {
    let Record { delivery, recipient, mode, counted, .. } = record;
    let can_wait = !delivery.is_urgent();
    match mode {
        Mode::Off => return Ok(Plan::End(State::Stopped)),
        Mode::Digest if can_wait && delivery.kind != DIGEST => return Ok(Plan::Digest),
        _ if delivery.channel == Channel::App => return Ok(Plan::Inbox),
        _ => {}
    }
    let Some(to) = address(app, delivery.channel, &delivery.person, &recipient.addresses) else {
        return Ok(Plan::End(State::Unreachable));
    };
    if can_wait && recipient.quiet.as_ref().is_some_and(|quiet| quiet.contains(now())) {
        return Ok(Plan::Hold);
    }
    // Old counts have expired. Otherwise, five messages for each hour of an outage would arrive at its end.
    let is_counted = counted.is_some_and(|at| now() - at < 3_600_000);
    if can_wait && delivery.channel == Channel::Push && !is_counted && !count(app, delivery).await?
    {
        return Ok(Plan::Digest);
    }
    Ok(Plan::Send { to })
}

/// Returns the address of a person on a channel, if the channel has a provider.
fn address(app: &App, channel: Channel, person: &str, addresses: &Addresses) -> Option<String> {
    app.providers.of(channel).next()?;
    let is_demo = app.options.providers.is_none();
    let address = match channel {
        Channel::Mail => addresses.email.clone(),
        Channel::Sms => addresses.phone.clone(),
        // The provider knows the devices of a person.
        Channel::Push | Channel::App => Some(person.to_owned()),
    };
    address.or_else(|| is_demo.then(String::new))
}

/// Returns whether the limit of the person allows a push message.
async fn count(app: &App, Delivery { id, person, .. }: &Delivery) -> Result<bool, Error> {
    let key = Key::new(&**person);
    let (decision, _) = app.push_limit.check(&key, 1).await;
    if decision.is_allowed()
        && let Err(error) = deliveries::count(&app.store, id).await
    {
        // The next attempt will count the message again.
        if let Err(error) = app.push_limit.refund(&key, 1).await {
            tracing::warn!(%error, "cannot return a push message to the limit");
        }
        return Err(error.into());
    }
    Ok(decision.is_allowed())
}
