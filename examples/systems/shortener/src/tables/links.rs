//! The statements for single links. The caller of a change provides the transaction.

use common::db::Tx;
use common::jobs::{self, Job};
use serde::{Deserialize, Serialize};
use serde_json::json;
use sqlx::any::AnyRow;
use sqlx::{AssertSqlSafe, Result, Row};

use super::clicks::DeleteClicks;
use crate::link::Link;

/// The job that tells the other nodes the name of a link that has changed.
#[derive(Serialize, Deserialize)]
pub(crate) struct Announce(pub(crate) String);

impl Job for Announce {
    const QUEUE: &str = "changed links";
}

/// The columns that [`read`] needs.
pub(super) const COLUMNS: &str =
    "*, coalesce((select string_agg(tag, ' ' order by tag) from tags where link = id), '') as tags";

pub(super) fn read(row: &AnyRow) -> Result<Link> {
    let text = |column| row.try_get::<String, _>(column);
    let flag = |column| row.try_get(column).map(|flag: i64| flag != 0);
    let rules = serde_json::from_str(&text("rules")?);
    Ok(Link {
        id: text("id")?,
        code: text("name")?.split('@').take(1).collect(),
        domain: text("domain")?,
        url: text("url")?,
        title: text("title")?,
        tags: text("tags")?.split_whitespace().map(String::from).collect(),
        rules: rules.map_err(|error| sqlx::Error::Decode(error.into()))?,
        created_at: row.try_get("created_at")?,
        starts_at: row.try_get("starts_at")?,
        expires_at: row.try_get("expires_at")?,
        max_clicks: row.try_get("max_clicks")?,
        permanent: flag("permanent")?,
        forward_query: flag("forward_query")?,
        crawlable: flag("crawlable")?,
        by_team: flag("by_team")?,
    })
}

pub(crate) async fn find(db: impl sqlx::AnyExecutor<'_>, name: &str) -> Result<Option<Link>> {
    let select = AssertSqlSafe(format!("select {COLUMNS} from urls where name = $1"));
    sqlx::query(select).bind(name).fetch_optional(db).await?.as_ref().map(read).transpose()
}

/// Like [`find`], but other changes of the link wait until the transaction ends.
pub(crate) async fn lock(db: &mut Tx, name: &str) -> Result<Option<Link>> {
    sqlx::query("update urls set url = url where name = $1").bind(name).execute(&mut *db).await?;
    find(db, name).await
}

/// Adds a link, or changes the link with its id. Returns false if another link has its name.
pub(crate) async fn save(db: &mut Tx, link: &Link) -> Result<bool> {
    const SAVE: &str = "insert into urls(id, name, domain, created_at, url, title, rules, starts_at, \
            expires_at, max_clicks, forward_query, crawlable, permanent, by_team) \
        values ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14) \
        on conflict(name) do update set url = $5, title = $6, rules = $7, starts_at = $8, \
            expires_at = $9, max_clicks = $10, forward_query = $11, crawlable = $12, by_team = $14 \
        where urls.id = $1";
    let mut save = sqlx::query(SAVE).bind(&link.id).bind(link.name()).bind(&link.domain);
    save = save.bind(link.created_at).bind(&link.url).bind(&link.title);
    save = save.bind(json!(link.rules).to_string());
    save = save.bind(link.starts_at).bind(link.expires_at).bind(link.max_clicks);
    for flag in [link.forward_query, link.crawlable, link.permanent, link.by_team] {
        save = save.bind(i64::from(flag));
    }
    if save.execute(&mut *db).await?.rows_affected() == 0 {
        return Ok(false);
    }
    for tag in &link.tags {
        let insert = sqlx::query("insert into tags(link, tag) values ($1, $2)");
        insert.bind(&link.id).bind(tag).execute(&mut *db).await?;
    }
    Ok(true)
}

/// Creates, edits, replaces, or deletes a [locked](lock) link, and tells all nodes. Returns false if
/// another transaction has just taken the name.
pub(crate) async fn replace(db: &mut Tx, old: Option<&Link>, new: Option<&Link>) -> Result<bool> {
    if let Some(Link { id, .. }) = old {
        sqlx::query("delete from tags where link = $1").bind(id).execute(&mut *db).await?;
        if new.is_none_or(|new| new.id != *id) {
            sqlx::query("delete from urls where id = $1").bind(id).execute(&mut *db).await?;
            jobs::enqueue(db, &DeleteClicks(id.clone())).await?;
        }
    }
    if let Some(link) = old.or(new) {
        jobs::enqueue(db, &Announce(link.name())).await?;
    }
    if let Some(link) = new { save(db, link).await } else { Ok(true) }
}
