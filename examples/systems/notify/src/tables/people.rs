//! The addresses, quiet hours, and preferences of people.

use common::Store;
use common::jobs::{self, Job};
use common::store::Statement;
use serde::{Deserialize, Serialize};
use sqlx::{Row, any::AnyRow};

use super::columns::{self, Stored, name, parse};
use crate::delivery::{Channel, Mode};
use crate::person::{Addresses, Person, Preference};
use crate::quiet::QuietHours;

/// The job for a user whose quiet hours may have ended.
#[derive(Serialize, Deserialize)]
pub(crate) struct Release(pub(crate) String);

impl Job for Release {
    const QUEUE: &str = "releases";
}

pub(crate) async fn find(store: &Store, person: &str) -> Stored<Person> {
    let select = sqlx::query("select * from people where name = $1").bind(person);
    let row = select.fetch_optional(store.pool()).await?;
    Ok(row.as_ref().map(columns::person).transpose()?.unwrap_or_default())
}

pub(crate) async fn set_addresses(store: &Store, person: &str, addresses: Addresses) -> Stored<()> {
    let upsert = "insert into people(name, email, phone) values ($1, $2, $3) \
                  on conflict(name) do update set email = $2, phone = $3";
    let upsert = sqlx::query(upsert).bind(person).bind(addresses.email).bind(addresses.phone);
    store.execute(upsert).await.map(drop)
}

pub(crate) async fn set_quiet(
    store: &Store,
    person: String,
    quiet: Option<&QuietHours>,
) -> Stored<()> {
    let upsert = "insert into people(name, zone, quiet_from, quiet_to) values ($1, $2, $3, $4) \
                  on conflict(name) do update set zone = $2, quiet_from = $3, quiet_to = $4";
    let zone = quiet.and_then(|quiet| quiet.zone.iana_name()).map(str::to_owned);
    let (from, to) = quiet.map(|quiet| (name(quiet.from), name(quiet.to))).unzip();
    let upsert = sqlx::query(upsert).bind(&person).bind(zone).bind(from).bind(to);
    let write = store.write(|connection| {
        Box::pin(async move {
            upsert.execute(&mut *connection).await?;
            Ok(jobs::enqueue(connection, &Release(person)).await?)
        })
    });
    write.await
}

pub(crate) async fn preferences(store: &Store, person: &str) -> Stored<Vec<Preference>> {
    let select = sqlx::query("select * from preferences where person = $1 order by type, channel");
    let preference = |row: &AnyRow| {
        Ok(Preference {
            kind: row.try_get("type")?,
            channel: parse(row, "channel")?,
            mode: parse(row, "mode")?,
        })
    };
    select.bind(person).fetch_all(store.pool()).await?.iter().map(preference).collect()
}

/// Returns the statement that sets a preference.
pub(crate) fn prefer(person: &str, kind: &str, channel: Channel, mode: Mode) -> Statement {
    let upsert = "insert into preferences(person, type, channel, mode) values ($1, $2, $3, $4) \
                  on conflict(person, type, channel) do update set mode = $4";
    sqlx::query(upsert).bind(person).bind(kind).bind(name(channel)).bind(name(mode))
}
