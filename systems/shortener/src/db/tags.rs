//! The tags of all links. A tag exists while a link has it.

use common::db::{self, Db, sql};

use super::{Page, Result, counts};

pub(crate) struct TagSummary {
    pub(crate) tag: String,
    pub(crate) links: i64,
    pub(crate) clicks: i64,
}

db::from_row!(TagSummary { tag, links, clicks });

pub(crate) async fn list(db: &Db, page: Page) -> Result<Vec<TagSummary>> {
    let mut query = sql!("select tag, count(*) as links, cast(sum(");
    query.push(counts::of_urls_row());
    query.push(sql!(
        ") as bigint) as clicks from tags join urls on link = id group by tag order by tag"
    ));
    query.push(page.limit());
    db.all(query).await
}

pub(crate) async fn count(db: &Db) -> Result<i64> {
    db.one(sql!("select count(distinct tag) from tags")).await
}

pub(crate) async fn exists(db: &Db, tag: &str) -> Result<bool> {
    let found: Option<String> =
        db.optional(sql!("select tag from tags where tag = :tag limit 1", tag)).await?;
    Ok(found.is_some())
}

/// Renames a tag, unless the new name is in use. Returns whether a link has changed.
pub(crate) async fn rename(db: &Db, old: &str, new: &str) -> Result<bool> {
    let rename = sql!(
        "update tags set tag = :new
         where tag = :old and not exists (select 1 from tags where tag = :new and tag <> :old)",
        old,
        new
    );
    Ok(db.execute(rename).await? > 0)
}

pub(crate) async fn delete(db: &Db, tags: &[String]) -> Result<()> {
    db.execute(sql!("delete from tags where tag in :tags", tags = db::list(tags))).await?;
    Ok(())
}
