//! The routes under `/people/{name}`: addresses, quiet hours, preferences, and deliveries.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query};
use common::JsonBody;
use common::accounts::{Account, Role};
use common::problem::{forbidden, invalid};
use common::routes::{Routes, get, put};
use jiff::civil::Time;
use serde::{Deserialize, Serialize};

use super::{MAX_BODY, Shared, access, operators};
use crate::app::App;
use crate::db;
use crate::db::deliveries::Record;
use crate::delivery::{Delivery, DeliveryId};
use crate::error::{Result, check_text};
use crate::quiet_hours::{self, QuietHours};
use crate::templates::EventType;
use crate::user::{Addresses, Preference, Settings};

/// The number of deliveries on a page.
const PAGE: u32 = 100;

pub(super) fn routes() -> Routes<Arc<App>> {
    Routes::new()
        .route("/people/{name}", get(show))
        .route("/people/{name}/addresses", put(set_addresses).max_body(MAX_BODY))
        .route("/people/{name}/quiet", put(set_quiet_hours).max_body(MAX_BODY).cost(5))
        .route("/people/{name}/preferences", put(set_preference).max_body(MAX_BODY).cost(5))
        .route("/people/{name}/deliveries", get(list_deliveries).cost(5))
}

#[derive(Serialize)]
struct Profile {
    #[serde(flatten)]
    settings: Settings,
    preferences: Vec<Preference>,
}

async fn show(app: Shared, account: Account, Path(name): Path<String>) -> Result<Json<Profile>> {
    let user = access::settings_of(&app, &account, &name).await?;

    let settings = db::users::settings(&app.db, &user).await?;
    let preferences = db::users::preferences(&app.db, &user).await?;
    Ok(Json(Profile { settings, preferences }))
}

async fn set_addresses(
    app: Shared,
    account: Account,
    Path(name): Path<String>,
    JsonBody(addresses): JsonBody<Addresses>,
) -> Result<()> {
    // Users are not allowed to change their own addresses, because they could enter a stranger's
    // address and then send messages there.
    if account.role == Role::User {
        return Err(forbidden("Only services and operators change addresses."));
    }
    let user = access::settings_of(&app, &account, &name).await?;

    if !addresses.email.as_deref().is_none_or(is_email) {
        return Err(invalid("email", "an address of at most 254 bytes, such as ada@example.com"));
    }
    if !addresses.phone.as_deref().is_none_or(is_phone) {
        return Err(invalid("phone", "+ and 3 to 15 digits"));
    }

    Ok(db::users::set_addresses(&app.db, &user, &addresses).await?)
}

fn is_email(email: &str) -> bool {
    email.len() <= 254 && email.parse::<lettre::Address>().is_ok()
}

fn is_phone(phone: &str) -> bool {
    let digits = phone.strip_prefix('+').unwrap_or_default();
    (3..=15).contains(&digits.len()) && digits.bytes().all(|digit| digit.is_ascii_digit())
}

async fn set_quiet_hours(
    app: Shared,
    account: Account,
    Path(name): Path<String>,
    JsonBody(quiet): JsonBody<Option<QuietHours>>,
) -> Result<()> {
    let user = access::settings_of(&app, &account, &name).await?;

    if let Some(QuietHours { zone, from, to }) = &quiet {
        zone.iana_name().ok_or_else(|| invalid("zone", "a name such as Europe/Berlin"))?;

        let has_seconds = |time: &Time| time.second() != 0 || time.subsec_nanosecond() != 0;
        if has_seconds(from) {
            return Err(invalid("from", "a time without seconds"));
        }
        if from == to || has_seconds(to) {
            return Err(invalid("to", "a time without seconds that differs from `from`"));
        }
    }

    Ok(quiet_hours::set(&app.db, &user, quiet.as_ref()).await?)
}

async fn set_preference(
    app: Shared,
    account: Account,
    Path(name): Path<String>,
    JsonBody(preference): JsonBody<Preference>,
) -> Result<()> {
    let user = access::settings_of(&app, &account, &name).await?;

    let kind = preference.kind.as_str();
    if kind != Preference::ALL_TYPES && kind != EventType::digest().as_str() {
        operators::templates_of(&app, kind).await?;
    }

    app.db.execute(db::users::set_preference(&user, &preference)).await?;
    Ok(())
}

#[derive(Deserialize)]
struct Paging {
    before: Option<DeliveryId>,
}

#[derive(Serialize)]
struct Listed {
    #[serde(flatten)]
    delivery: Delivery,
    state: &'static str,
    provider: Option<String>,
}

async fn list_deliveries(
    app: Shared,
    account: Account,
    Path(name): Path<String>,
    Query(Paging { before }): Query<Paging>,
) -> Result<Json<Vec<Listed>>> {
    let user = access::messages_of(&app, &account, &name).await?;
    check_text("before", before.as_ref().map_or("", DeliveryId::as_str), 64)?;

    let sees_all = account.role == Role::Operator || app.providers.is_demo();
    let listed = |Record { mut delivery, state, provider }| {
        if !sees_all && delivery.channel.is_private() {
            delivery.title.clear();
            delivery.text.clear();
        }
        Listed { delivery, state: state.name(), provider }
    };

    let records = db::deliveries::list(&app.db, &user, before.as_ref(), PAGE).await?;
    Ok(Json(records.into_iter().map(listed).collect()))
}
