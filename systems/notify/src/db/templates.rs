//! The templates of each type of event.

use common::db::{self, Db, FromRow, Row, sql};

use super::Result;
use crate::delivery::Channel;
use crate::templates::{Content, EventType, Templates};
use crate::user::{Mode, UserName};

/// A channel through which an event reaches a user.
pub(crate) struct Route {
    pub(crate) channel: Channel,
    pub(crate) template: Content,
    pub(crate) mode: Mode,
    /// Whether the user exists.
    pub(crate) has_account: bool,
}

impl FromRow for Route {
    fn from_row(row: &Row) -> Result<Self> {
        Ok(Self {
            channel: row.get("channel")?,
            template: Content { title: row.get("title")?, text: row.get("text")? },
            mode: Mode::resolve(row.get("mode_for_type")?, row.get("mode_for_all")?),
            has_account: row.get("has_account")?,
        })
    }
}

/// Returns the channels through which an event of type `kind` reaches `user`, in one round trip.
/// Each channel comes with its template and the user's preference (`Now`, `Digest`, or `Off`). The
/// result is empty for an unknown type.
pub(crate) async fn routes(db: &Db, kind: &EventType, user: &UserName) -> Result<Vec<Route>> {
    db.all(sql!(
        "select t.channel, t.title, t.text,
             for_type.mode as mode_for_type,
             for_all.mode as mode_for_all,
             exists(select 1 from accounts where name = :user) as has_account
         from templates t
         left join preferences for_type
             on for_type.recipient = :user and for_type.channel = t.channel
                 and for_type.type = t.type
         left join preferences for_all
             on for_all.recipient = :user and for_all.channel = t.channel and for_all.type = '*'
         where t.type = :kind",
        user,
        kind
    ))
    .await
}

/// Returns the templates of a type. An unknown type has none.
pub(crate) async fn find(db: &Db, kind: &EventType) -> Result<Templates> {
    let select = sql!("select channel, title, text from templates where type = :kind", kind);
    let rows = db.all(select).await?.into_iter();
    Ok(rows.map(|(channel, title, text)| (channel, Content { title, text })).collect())
}

pub(crate) async fn replace(db: &Db, kind: &EventType, templates: &Templates) -> Result<()> {
    let rows = templates.iter().map(|(channel, it)| (kind, channel, &it.title, &it.text));
    let insert = sql!(
        "insert into templates(type, channel, title, text) values :rows",
        rows = db::rows(rows)
    );

    let mut tx = db.begin().await?;
    // Take a lock, so that two concurrent replacements cannot leave a mix of their templates.
    tx.lock("templates").await?;
    tx.execute(sql!("delete from templates where type = :kind", kind)).await?;
    tx.execute(insert).await?;
    tx.commit().await
}
