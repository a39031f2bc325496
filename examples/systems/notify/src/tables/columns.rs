//! Converts between rows and values.

use common::Store;
use common::store::{Statement, StoreError};
use jiff::tz::TimeZone;
use serde::{Serialize, de::DeserializeOwned};
use sqlx::any::AnyRow;
use sqlx::{AssertSqlSafe, Row};

use crate::delivery::{Delivery, Mode, State};
use crate::person::{Addresses, Person};
use crate::quiet::QuietHours;

pub(super) type Stored<T> = Result<T, StoreError>;

/// A delivery and its progress.
#[derive(Debug, Serialize)]
pub(crate) struct Record {
    #[serde(flatten)]
    pub(crate) delivery: Delivery,
    pub(crate) state: State,
    pub(crate) provider: Option<String>,
    #[serde(skip)]
    pub(crate) recipient: Person,
    /// The current preference of the person.
    #[serde(skip)]
    pub(crate) mode: Mode,
    /// The time at which the limit of push messages has counted it.
    #[serde(skip)]
    pub(crate) counted: Option<i64>,
    #[serde(skip)]
    pub(crate) seq: Option<i64>,
}

/// Creates a query for [`records`]. An opt-out from all types wins. Otherwise, the preference for the type does.
pub(super) fn select(condition: &'static str) -> Statement {
    sqlx::query(AssertSqlSafe(format!(
        "select d.*, people.*, coalesce((select mode from preferences p \
             where p.person = d.person and p.channel = d.channel and p.type in (d.type, '*') \
             order by p.mode <> 'off', p.type = '*' limit 1), 'now') as mode \
         from deliveries d left join people on name = d.person where {condition}"
    )))
}

pub(super) async fn records(store: &Store, select: Statement) -> Stored<Vec<Record>> {
    let record = |row: &AnyRow| {
        Ok(Record {
            delivery: delivery(row)?,
            state: parse(row, "state")?,
            provider: row.try_get("provider")?,
            recipient: person(row)?,
            mode: parse(row, "mode")?,
            counted: row.try_get("counted")?,
            seq: row.try_get("seq")?,
        })
    };
    select.fetch_all(store.pool()).await?.iter().map(record).collect()
}

pub(super) fn delivery(row: &AnyRow) -> sqlx::Result<Delivery> {
    Ok(Delivery {
        id: row.try_get("id")?,
        channel: parse(row, "channel")?,
        person: row.try_get("person")?,
        kind: row.try_get("type")?,
        priority: row.try_get("priority")?,
        title: row.try_get("title")?,
        text: row.try_get("text")?,
        tags: row.try_get::<String, _>("tags")?.split_terminator(',').map(Into::into).collect(),
        at: row.try_get("at")?,
        trace: row.try_get("trace")?,
    })
}

pub(super) fn person(row: &AnyRow) -> sqlx::Result<Person> {
    let addresses = Addresses { email: row.try_get("email")?, phone: row.try_get("phone")? };
    let quiet = match row.try_get::<Option<String>, _>("zone")? {
        Some(zone) => Some(QuietHours {
            zone: TimeZone::get(&zone).map_err(sqlx::Error::decode)?,
            from: parse(row, "quiet_from")?,
            to: parse(row, "quiet_to")?,
        }),
        None => None,
    };
    Ok(Person { addresses, quiet })
}

/// Returns the name of a variant, which is the same in tables as in JSON.
pub(super) fn name(value: impl Serialize) -> String {
    serde_json::json!(value).as_str().unwrap_or_default().to_owned()
}

/// Reads a column that [`name`] has written.
pub(super) fn parse<T: DeserializeOwned>(row: &AnyRow, column: &str) -> sqlx::Result<T> {
    let text: String = row.try_get(column)?;
    serde_json::from_value(text.into()).map_err(sqlx::Error::decode)
}
