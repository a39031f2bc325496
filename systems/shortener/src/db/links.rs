//! The queries for links, apart from searches. A link is a row in `urls`, plus its rows in `tags`.

use common::db::{self, Db, FromRow, Json, Row, Sql, Tx, sql};

use super::Result;
use crate::link::{Domain, Link, LinkId, LinkName};

/// Returns the `select` clause with all columns of a [`Link`], to which the caller appends the rest
/// of the query.
pub(super) fn select() -> Sql {
    sql!(
        "select urls.*,
                (select string_agg(tag, ' ' order by tag) from tags where link = urls.id) as tags"
    )
}

impl FromRow for Link {
    fn from_row(row: &Row) -> Result<Self> {
        let name: LinkName = row.get("name")?;
        let tags: Option<String> = row.get("tags")?;
        let Json(rules) = row.get("rules")?;

        Ok(Self {
            id: row.get("id")?,
            code: name.code().to_owned(),
            domain: row.get("domain")?,
            url: row.get("url")?,
            title: row.get("title")?,
            tags: tags.unwrap_or_default().split_whitespace().map(String::from).collect(),
            rules,
            created_at: row.get("created_at")?,
            starts_at: row.get("starts_at")?,
            expires_at: row.get("expires_at")?,
            max_clicks: row.get("max_clicks")?,
            permanent: row.get("permanent")?,
            forward_query: row.get("forward_query")?,
            crawlable: row.get("crawlable")?,
            by_team: row.get("by_team")?,
        })
    }
}

pub(crate) async fn find(db: &Db, name: &LinkName) -> Result<Option<Link>> {
    db.optional(select_by_name(name)).await
}

/// Like [`find`], but also locks the name, so that other changes to it wait until the transaction
/// ends.
pub(crate) async fn lock(tx: &mut Tx, name: &LinkName) -> Result<Option<Link>> {
    // Use a named lock, because `for update` would not lock a name that has no row yet.
    tx.lock(&format!("link:{}", name.code())).await?;
    tx.optional(select_by_name(name)).await
}

fn select_by_name(name: &LinkName) -> Sql {
    let mut query = select();
    query.push(sql!("from urls where name = :name", name));
    query
}

/// Adds a link that has no tags, in one round trip. Returns `false` if its name is taken.
pub(crate) async fn insert_without_tags(db: &Db, link: &Link) -> Result<bool> {
    Ok(db.execute(insert_row(link)).await? > 0)
}

/// Adds a link. Returns `false` if its name is taken.
pub(crate) async fn insert(tx: &mut Tx, link: &Link) -> Result<bool> {
    if tx.execute(insert_row(link)).await? == 0 {
        return Ok(false);
    }

    if !link.tags.is_empty() {
        let rows = db::rows(link.tags.iter().map(|tag| (&link.id, tag)));
        tx.execute(sql!("insert into tags(link, tag) values :rows", rows)).await?;
    }
    Ok(true)
}

fn insert_row(link: &Link) -> Sql {
    sql!(
        "insert into urls(id, name, domain, url, title, rules, created_at, starts_at, expires_at,
                          max_clicks, permanent, forward_query, crawlable, by_team)
         values (:id, :name, :domain, :url, :title, :rules, :created_at, :starts_at, :expires_at,
                 :max_clicks, :permanent, :forward_query, :crawlable, :by_team)
         on conflict(name) do nothing",
        id = link.id,
        name = link.name(),
        domain = link.domain,
        url = link.url,
        title = link.title,
        rules = Json(&link.rules),
        created_at = link.created_at,
        starts_at = link.starts_at,
        expires_at = link.expires_at,
        max_clicks = link.max_clicks,
        permanent = link.permanent,
        forward_query = link.forward_query,
        crawlable = link.crawlable,
        by_team = link.by_team
    )
}

/// Deletes a link and its tags, but not its clicks.
pub(crate) async fn delete(tx: &mut Tx, id: &LinkId) -> Result<()> {
    tx.execute(sql!("delete from tags where link = :id", id)).await?;
    tx.execute(sql!("delete from urls where id = :id", id)).await?;
    Ok(())
}

/// Returns the names of up to 10,000 links that search engines are allowed to follow on a domain.
pub(crate) async fn crawlable(db: &Db, domain: &Domain) -> Result<Vec<LinkName>> {
    db.all(sql!(
        "select name from urls where crawlable = 1 and domain in (:domain, '') limit 10000",
        domain
    ))
    .await
}

/// Counts the links of anonymous clients, but stops at `most`.
pub(crate) async fn count_public(db: &Db, most: u32) -> Result<u64> {
    db.one(sql!(
        "select count(*) from (select 1 from urls where by_team = 0 limit :most) links",
        most
    ))
    .await
}

/// Returns the names of up to `most` expired anonymous links, starting with those that expired
/// first.
pub(crate) async fn expired_public(db: &Db, now: i64, most: u64) -> Result<Vec<LinkName>> {
    db.all(sql!(
        "select name from urls where by_team = 0 and expires_at <= :now
         order by expires_at limit :most",
        now,
        most
    ))
    .await
}
