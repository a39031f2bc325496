//! The addresses, quiet hours, and preferences of users. A user without a row has the defaults.

use common::db::{Db, FromRow, Row, Sql, Tx, sql};
use jiff::tz::TimeZone;

use super::Result;
use crate::quiet_hours::QuietHours;
use crate::user::{Addresses, Preference, Settings, UserName};

impl FromRow for Settings {
    fn from_row(row: &Row) -> Result<Self> {
        let addresses = Addresses { email: row.get("email")?, phone: row.get("phone")? };
        let quiet = quiet_hours(row.get("zone")?, row.get("quiet_from")?, row.get("quiet_to")?);
        Ok(Self { addresses, quiet })
    }
}

/// Parses stored quiet hours.
///
/// A time zone that another node accepted can be unknown on this node. The quiet hours are then
/// ignored, because an error would fail the whole batch, including other users' deliveries.
fn quiet_hours(
    zone: Option<String>,
    from: Option<String>,
    to: Option<String>,
) -> Option<QuietHours> {
    let zone =
        TimeZone::get(&zone?).inspect_err(|error| tracing::warn!(%error, "ignoring quiet hours"));
    Some(QuietHours { zone: zone.ok()?, from: from?.parse().ok()?, to: to?.parse().ok()? })
}

pub(crate) async fn settings(db: &Db, user: &UserName) -> Result<Settings> {
    Ok(db.optional(sql!("select * from users where name = :user", user)).await?.unwrap_or_default())
}

/// Returns a user's settings, and locks them against changes until the commit.
pub(crate) async fn lock_settings(tx: &mut Tx, user: &UserName) -> Result<Settings> {
    let select = sql!("select * from users where name = :user for share", user);
    Ok(tx.optional(select).await?.unwrap_or_default())
}

pub(crate) async fn set_addresses(db: &Db, user: &UserName, addresses: &Addresses) -> Result<()> {
    let upsert = sql!(
        "insert into users(name, email, phone) values (:user, :email, :phone)
         on conflict(name) do update set email = :email, phone = :phone",
        user,
        email = addresses.email,
        phone = addresses.phone
    );
    db.execute(upsert).await.map(drop)
}

pub(crate) async fn set_quiet_hours(
    tx: &mut Tx,
    user: &UserName,
    quiet: Option<&QuietHours>,
) -> Result<()> {
    let upsert = sql!(
        "insert into users(name, zone, quiet_from, quiet_to) values (:user, :zone, :from, :to)
         on conflict(name) do update set zone = :zone, quiet_from = :from, quiet_to = :to",
        user,
        zone = quiet.and_then(|quiet| quiet.zone.iana_name()),
        from = quiet.map(|quiet| quiet.from.to_string()),
        to = quiet.map(|quiet| quiet.to.to_string())
    );
    tx.execute(upsert).await.map(drop)
}

pub(crate) async fn preferences(db: &Db, user: &UserName) -> Result<Vec<Preference>> {
    db.all(sql!(
        "select type as kind, channel, mode from preferences
         where recipient = :user order by type, channel",
        user
    ))
    .await
}

pub(crate) fn set_preference(
    user: &UserName,
    Preference { kind, channel, mode }: &Preference,
) -> Sql {
    sql!(
        "insert into preferences(recipient, type, channel, mode)
         values (:user, :kind, :channel, :mode)
         on conflict(recipient, type, channel) do update set mode = :mode",
        user,
        kind,
        channel,
        mode
    )
}
