//! The routes under `/people/{name}`: addresses, quiet hours, preferences, and deliveries.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query};
use common::accounts::{Account, Role};
use common::problem::{forbidden, invalid};
use common::routes::{Routes, get, put};
use common::{JsonBody, Problem};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::app::{App, Shared};
use crate::delivery::DIGEST;
use crate::person::{Addresses, Preference};
use crate::problems::check_text;
use crate::quiet::QuietHours;
use crate::tables::people;
use crate::tables::{Record, deliveries};

pub(crate) fn routes() -> Routes<Arc<App>> {
    Routes::new()
        .route("/people/{name}", get(show))
        .route("/people/{name}/addresses", put(set_addresses))
        .route("/people/{name}/quiet", put(set_quiet))
        .route("/people/{name}/preferences", put(set_preference))
        .route("/people/{name}/deliveries", get(list_deliveries))
}

async fn show(app: Shared, account: Account, name: Path<String>) -> Result<Json<Value>, Problem> {
    app.authorize(&account, &name).await?;
    let mut person = json!(people::find(&app.store, &name).await?);
    person["preferences"] = json!(people::preferences(&app.store, &name).await?);
    Ok(Json(person))
}

async fn set_addresses(
    app: Shared,
    account: Account,
    name: Path<String>,
    JsonBody(addresses): JsonBody<Addresses>,
) -> Result<(), Problem> {
    // With the address of a stranger, a person could send messages to others.
    if account.role == Role::User {
        return Err(forbidden("Only services and operators change addresses."));
    }
    app.authorize(&account, &name).await?;
    let is_email = |email: &str| email.len() <= 254 && email.parse::<lettre::Address>().is_ok();
    if !addresses.email.as_deref().is_none_or(is_email) {
        return Err(invalid("email", "an address of at most 254 bytes, such as ada@example.com"));
    }
    if !addresses.phone.as_deref().is_none_or(is_phone) {
        return Err(invalid("phone", "+ and 3 to 15 digits"));
    }
    Ok(people::set_addresses(&app.store, &name, addresses).await?)
}

fn is_phone(phone: &str) -> bool {
    let digits = phone.strip_prefix('+').unwrap_or_default();
    (3..=15).contains(&digits.len()) && digits.bytes().all(|digit| digit.is_ascii_digit())
}

async fn set_quiet(
    app: Shared,
    account: Account,
    Path(name): Path<String>,
    JsonBody(quiet): JsonBody<Option<QuietHours>>,
) -> Result<(), Problem> {
    app.authorize(&account, &name).await?;
    app.count_request(&account)?;
    if let Some(QuietHours { zone, from, to }) = &quiet {
        zone.iana_name().ok_or_else(|| invalid("zone", "a name such as Europe/Berlin"))?;
        if from == to
            || [from, to].iter().any(|time| time.second() != 0 || time.subsec_nanosecond() != 0)
        {
            return Err(invalid("from` or `to", "two different times without seconds"));
        }
    }
    people::set_quiet(&app.store, name, quiet.as_ref()).await?;
    Ok(())
}

async fn set_preference(
    app: Shared,
    account: Account,
    name: Path<String>,
    JsonBody(Preference { kind, channel, mode }): JsonBody<Preference>,
) -> Result<(), Problem> {
    app.authorize(&account, &name).await?;
    if kind != "*" && kind != DIGEST {
        app.templates(&kind).await?;
    }
    app.store.execute(people::prefer(&name, &kind, channel, mode)).await?;
    Ok(())
}

#[derive(Deserialize)]
struct Paging {
    before: Option<String>,
}

async fn list_deliveries(
    app: Shared,
    account: Account,
    name: Path<String>,
    paging: Query<Paging>,
) -> Result<Json<Vec<Record>>, Problem> {
    app.authorize_reader(&account, &name).await?;
    let before = paging.before.as_deref().unwrap_or("z");
    check_text("before", before, 64)?;
    Ok(Json(deliveries::list(&app.store, &name, before).await?))
}
