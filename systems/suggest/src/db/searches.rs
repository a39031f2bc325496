//! The `searches` table. It has one row for each phrase, user, and hour, and contains no text.

use common::db::{self, Db, Tx, sql};

use super::{BATCH, Result, bulk};
use crate::secret::{FormId, PhraseId, Pseudonym};

/// One hour, in milliseconds.
pub(crate) const HOUR: i64 = 3_600_000;

/// A new search.
pub(crate) struct Search {
    pub(crate) phrase: PhraseId,
    pub(crate) form: FormId,
    pub(crate) cookie: Pseudonym,
    pub(crate) address: Pseudonym,
    /// Whether the user has picked a suggestion.
    pub(crate) picked: bool,
}

pub(crate) struct StoredSearch {
    pub(crate) phrase: PhraseId,
    address: Pseudonym,
    hour: i64,
    cookie: Pseudonym,
}

db::from_row!(StoredSearch { phrase, address, hour, cookie });

impl StoredSearch {
    pub(crate) fn key(&self) -> RowKey {
        RowKey { phrase: self.phrase, address: self.address, hour: self.hour }
    }

    pub(crate) fn is_by(&self, user: Pseudonym) -> bool {
        self.address == user || self.cookie == user
    }
}

/// The primary key of a search, as a cursor.
#[derive(Clone, Copy)]
pub(crate) struct RowKey {
    phrase: PhraseId,
    address: Pseudonym,
    /// The number of hours since 1970.
    hour: i64,
}

db::from_row!(RowKey { phrase, address, hour });

impl RowKey {
    pub(crate) const MIN: Self =
        Self { phrase: PhraseId(i64::MIN), address: Pseudonym(i64::MIN), hour: i64::MIN };

    pub(crate) fn end_of_hour(hour: i64) -> Self {
        Self { phrase: PhraseId(i64::MAX), address: Pseudonym(i64::MAX), hour }
    }
}

/// Stores a search. Returns `false` if the same cookie or address has already searched for the
/// phrase in this hour.
pub(crate) async fn insert(tx: &mut Tx, search: &Search) -> Result<bool> {
    let Search { phrase, form, cookie, address, picked } = search;
    // A `bool` parameter is sent as a number, but the `picked` column is a `boolean`, so convert
    // the parameter with `:picked <> 0`.
    let insert = sql!(
        "insert into searches(phrase, form, cookie, address, picked, hour)
         values (:phrase, :form, :cookie, :address, :picked <> 0, now_ms() / :hour)
         on conflict do nothing",
        phrase,
        form,
        cookie,
        address,
        picked,
        hour = HOUR
    );
    Ok(tx.execute(insert).await? == 1)
}

pub(crate) async fn count(db: &Db) -> Result<u64> {
    bulk(db).one(sql!("select count(*) from searches")).await
}

/// Returns up to [`BATCH`] searches whose primary key is greater than `after`, in key order (keyset
/// pagination).
pub(crate) async fn page(db: &Db, after: RowKey) -> Result<Vec<StoredSearch>> {
    let RowKey { phrase, address, hour } = after;
    db.all(sql!(
        "select phrase, address, hour, cookie from searches
         where (phrase, address, hour) > (:phrase, :address, :hour)
         order by phrase, address, hour limit :limit",
        phrase,
        address,
        hour,
        limit = BATCH
    ))
    .await
}

/// Returns one of the stored phrases that have this normalized form, if there are any.
pub(crate) async fn any_spelling(db: &Db, form: FormId) -> Result<Option<PhraseId>> {
    db.optional(sql!("select phrase from searches where form = :form limit 1", form)).await
}

/// Skips the `newest` most recent searches, and returns the next one, or `None` if there are no
/// more.
pub(crate) async fn after_newest(db: &Db, newest: u32) -> Result<Option<RowKey>> {
    let select = sql!(
        "select phrase, address, hour from searches
         order by hour desc, phrase desc, address desc limit 1 offset :newest",
        newest
    );
    bulk(db).optional(select).await
}

/// Begins a transaction that deletes searches.
///
/// Only one such transaction runs at a time. If two ran concurrently, each would still see the
/// searches that the other deletes, and neither would delete a phrase that has none left.
pub(crate) async fn begin_deletion(db: &Db) -> Result<Tx> {
    let mut tx = db.begin().await?;
    tx.lock("deletion of searches").await?;
    Ok(tx)
}

/// Deletes up to `limit` of the oldest searches, but none that is newer than `last`. Returns the
/// phrase of each.
pub(crate) async fn delete_oldest(tx: &mut Tx, last: RowKey, limit: u64) -> Result<Vec<PhraseId>> {
    let RowKey { phrase, address, hour } = last;
    tx.all(sql!(
        "delete from searches where (phrase, address, hour) in
           (select phrase, address, hour from searches
            where (hour, phrase, address) <= (:hour, :phrase, :address)
            order by hour, phrase, address limit :limit)
         returning phrase",
        phrase,
        address,
        hour,
        limit
    ))
    .await
}

/// Deletes up to [`BATCH`] searches for a phrase, and returns how many were deleted.
pub(crate) async fn delete_some_of_phrase(tx: &mut Tx, phrase: PhraseId) -> Result<u64> {
    tx.execute(sql!(
        "delete from searches where (phrase, address, hour) in
           (select phrase, address, hour from searches where phrase = :phrase limit :limit)",
        phrase,
        limit = BATCH
    ))
    .await
}

pub(crate) async fn delete_of_user(tx: &mut Tx, phrase: PhraseId, user: Pseudonym) -> Result<()> {
    // Use two statements. With a single `or`, SQLite would read all searches of a popular phrase.
    let by_cookie = "delete from searches where phrase = :phrase and cookie = :user";
    tx.execute(sql!(by_cookie, phrase, user)).await?;

    let by_address = "delete from searches where phrase = :phrase and address = :user";
    tx.execute(sql!(by_address, phrase, user)).await.map(drop)
}
