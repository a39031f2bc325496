//! The details of individual clicks, in the `clicks` table.

use common::db::{self, Db, Sql, Tx, sql};
use http::header::{REFERER, USER_AGENT};

use super::{Page, Result, Scope};
use crate::link::{Domain, LinkId};
use crate::visit::Visit;

/// The maximum number of bytes that we store of each visitor-controlled string, such as the
/// referrer.
const MAX_FIELD: usize = 512;

/// The approximate bytes that a row takes in the table and its indexes, not counting the
/// visitor-controlled strings.
const ROW_OVERHEAD: usize = 200;

db::id!(
    /// The id of a click. It is random so that nodes need no coordination, and it lets a retried
    /// batch skip clicks that are already stored.
    pub(crate) ClickId
);

pub(crate) struct Click {
    id: ClickId,
    /// The id of the link or, for a visit that matched no link, of an [orphan](crate::orphan).
    pub(crate) link: LinkId,
    domain: Domain,
    pub(crate) at: i64,
    pub(crate) url: String,
    pub(crate) agent: String,
    pub(crate) network: String,
    pub(crate) referrer: String,
}

db::from_row!(Click { id, link, domain, at, url, agent, network, referrer });

impl Click {
    pub(crate) fn new(link: &LinkId, domain: &Domain, visit: &Visit, at: i64) -> Self {
        let truncate = |text: &str| text[..text.floor_char_boundary(MAX_FIELD)].to_owned();
        let random = getrandom::u64().expect("the operating system should provide random numbers");
        Self {
            id: ClickId((random >> 1).cast_signed()),
            link: link.clone(),
            domain: domain.clone(),
            at,
            url: truncate(&visit.url()),
            agent: truncate(visit.header(USER_AGENT)),
            network: visit.anonymized_address(),
            referrer: truncate(visit.header(REFERER)),
        }
    }

    /// Returns the approximate size of the stored click, which is always less than 2,000 bytes.
    pub(crate) fn stored_bytes(&self) -> u32 {
        (ROW_OVERHEAD + self.url.len() + self.agent.len() + self.referrer.len()) as u32
    }
}

/// The links whose clicks a query covers.
pub(crate) enum Source {
    All,
    /// All existing links. Unlike `All`, this excludes visits that matched no link (orphan visits),
    /// and the clicks that deleted links have left behind until the next cleanup.
    AllLinks,
    Link(LinkId),
    AnyOf(Vec<LinkId>),
    Tag(String),
}

impl Source {
    pub(super) fn condition(&self) -> Sql {
        match self {
            Self::All => sql!("where true"),
            Self::AllLinks => sql!("where link in (select id from urls)"),
            Self::Link(link) => sql!("where link = :link", link),
            Self::AnyOf(links) => sql!("where link in :links", links = db::list(links)),
            Self::Tag(tag) => sql!("where link in (select link from tags where tag = :tag)", tag),
        }
    }
}

/// Stores clicks. Skips a click if it is already stored, or if its link has been deleted.
pub(crate) async fn insert(tx: &mut Tx, clicks: impl IntoIterator<Item = &Click>) -> Result<()> {
    let rows = db::rows(clicks.into_iter().map(|click| {
        let Click { id, link, domain, at, url, agent, network, referrer } = click;
        (id, link, domain, at, url, agent, network, referrer)
    }));
    tx.execute(sql!(
        "with batch(id, link, domain, at, url, agent, network, referrer) as (values :rows)
         insert into clicks(id, link, domain, at, url, agent, network, referrer)
         select * from batch
         where link like '!%' or exists (select 1 from urls where urls.id = batch.link)
         on conflict(id) do nothing",
        rows
    ))
    .await?;
    Ok(())
}

/// Returns clicks, the newest first.
pub(crate) async fn list(
    db: &Db,
    source: &Source,
    scope: &Scope,
    page: Page,
) -> Result<Vec<Click>> {
    let mut query = sql!("select * from clicks");
    query.push(conditions(source, scope));
    query.push(sql!("order by at desc, id"));
    query.push(page.limit());
    db.all(query).await
}

pub(crate) async fn count(db: &Db, source: &Source, scope: &Scope) -> Result<i64> {
    let mut query = sql!("select count(*) from clicks");
    query.push(conditions(source, scope));
    db.one(query).await
}

/// Skips the `newest` most recent clicks, and returns the time of the next one, or `None` if there
/// are no more.
pub(crate) async fn time_after_newest(
    db: &Db,
    source: &Source,
    newest: u32,
) -> Result<Option<i64>> {
    let mut query = sql!("select at from clicks");
    query.push(source.condition());
    query.push(sql!("order by at desc limit 1 offset :newest", newest));
    db.optional(query).await
}

/// Deletes up to `limit` clicks from the time `until` or earlier, and returns how many were
/// deleted.
pub(crate) async fn delete(db: &Db, source: &Source, until: i64, limit: u64) -> Result<u64> {
    let mut query = sql!("delete from clicks where id in (select id from clicks");
    query.push(source.condition());
    query.push(sql!("and at <= :until limit :limit)", until, limit));
    db.execute(query).await
}

fn conditions(source: &Source, scope: &Scope) -> Sql {
    let mut query = source.condition();
    if let Some(since) = scope.since {
        query.push(sql!("and at >= :since", since));
    }
    if let Some(until) = scope.until {
        query.push(sql!("and at <= :until", until));
    }
    if let Some(domain) = &scope.domain {
        query.push(sql!("and domain = :domain", domain));
    }
    query
}
