//! Tells people about new followers, mentions, and reactions.

use common::time::now;

use super::database::{Tables, Write, sql};
use crate::error::Result;

/// The names are those of Mastodon.
pub(crate) const NOTIFICATION_KINDS: [&str; 4] = ["favourite", "follow", "mention", "reblog"];

pub(crate) struct Notification {
    pub(crate) id: i64,
    pub(crate) kind: String,
    pub(crate) sender: i64,
    pub(crate) post: i64,
    pub(crate) created: i64,
}

impl Tables {
    pub(crate) async fn notifications(
        &self,
        person: i64,
        ids: &[i64],
    ) -> Result<Vec<Notification>> {
        let select = "select id, kind, sender, post, created from notifications
                      where id in IDS and person = $2 order by id desc";
        let rows = self.rows(self.with_ids(select, ids).bind(person)).await?;
        let convert =
            |(id, kind, sender, post, created)| Notification { id, kind, sender, post, created };
        Ok(rows.into_iter().map(convert).collect())
    }

    pub(crate) async fn clear_notifications(&self, person: i64) -> Result<()> {
        self.0.execute(sql("delete from notifications where person = $1", &[person])).await?;
        Ok(())
    }
}

/// Adds a notification, unless `person` is the sender or already has the same one.
pub(super) async fn notify(
    write: &mut Write<'_>,
    id: i64,
    person: i64,
    kind: &str,
    sender: i64,
    post: i64,
) -> Result<()> {
    let insert = "insert into notifications(id, person, sender, post, created, kind)
                  select $1, $2, $3, $4, $5, $6 where $2 <> $3 on conflict do nothing";
    write.run(sql(insert, &[id, person, sender, post, now()]).bind(kind)).await.map(drop)
}
