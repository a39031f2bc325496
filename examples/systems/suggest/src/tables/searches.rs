//! Stores searches, publishes their text when enough people have searched, and deletes old ones.

use common::store::{Store, StoreError};
use sqlx::AssertSqlSafe;

/// An hour in milliseconds.
pub(super) const HOUR: i64 = 3_600_000;

/// The hours after which a search is old.
const KEPT: i64 = 30 * 24;

/// The weight of a search that somebody typed. It fades over time.
pub(crate) const TYPED: i64 = 1_000;

/// The weight of a search that somebody picked from the suggestions. If it counted fully, whatever is
/// suggested would stay popular because it is suggested.
pub(super) const PICKED: i64 = 100;

/// Whether at least `$2` people have searched for the phrase `$1`. One person can have many addresses or many
/// cookies, so the smaller number counts.
pub(super) const HAS_PEOPLE: &str = "(select count(distinct cookie) >= $2 and \
    count(distinct address) >= $2 from searches where phrase = $1)";

/// A search. All numbers are hashes.
pub(crate) struct Search {
    pub(crate) text: String,
    pub(crate) phrase: i64,
    pub(crate) form: i64,
    pub(crate) cookie: i64,
    pub(crate) address: i64,
    pub(crate) picked: bool,
}

/// Stores a search, unless its cookie or address has searched for the phrase in this hour. Stores the text as
/// soon as `people` have searched for it. Returns the new total of a public phrase.
pub(crate) async fn add(
    store: &Store,
    search: Search,
    people: i64,
) -> Result<Option<i64>, StoreError> {
    let Search { text, phrase, form, cookie, address, picked } = search;
    let now = store.now_sql();
    let insert = sqlx::query(AssertSqlSafe(format!(
        "insert into searches(phrase, form, cookie, address, picked, hour) \
         values ($1, $2, $3, $4, $5, {now} / {HOUR}) on conflict do nothing"
    )));
    let insert = insert.bind(phrase).bind(form).bind(cookie).bind(address).bind(picked);
    // `case` avoids counting the people of a phrase that is already public.
    let publish = sqlx::query_scalar(AssertSqlSafe(format!(
        "insert into phrases(phrase, text, total, changed_at) select $1, $3, $4, {now} where \
         case when exists (select 1 from phrases where phrase = $1) then true else {HAS_PEOPLE} end \
         on conflict(phrase) do update set total = phrases.total + $4, changed_at = {now} \
         returning total"
    )));
    let publish =
        publish.bind(phrase).bind(people).bind(text).bind(if picked { PICKED } else { TYPED });
    // Otherwise, PostgreSQL does not see the people who search at the same time.
    let lock = store.pick(None, Some("select pg_advisory_xact_lock($1)"));
    let write = store.write(move |db| {
        Box::pin(async move {
            if let Some(lock) = lock {
                sqlx::query(lock).bind(phrase).execute(&mut *db).await?;
            }
            let is_new = insert.execute(&mut *db).await?.rows_affected() == 1;
            if is_new { publish.fetch_optional(db).await } else { Ok(None) }
        })
    });
    write.await
}

/// Deletes old searches: once a day, and at most a tenth of all, because the clock may be wrong.
pub(crate) async fn expire(store: &Store) -> Result<(), StoreError> {
    // A time in the future counts as now. Otherwise, nothing would expire until then.
    const CORRECT: &str = "update state set expired_at = $1 where expired_at > $1";
    const TURN: &str = "update state set expired_at = $1 where expired_at <= $1 - 86400000";
    const OLD: &str = "delete from searches where (phrase, address, hour) in \
        (select phrase, address, hour from searches where hour < $1 order by hour \
         limit (select count(*) / 10 from searches))";
    const UNUSED: &str = "delete from phrases where not exists \
                          (select 1 from searches where searches.phrase = phrases.phrase)";
    let now = store.now().await?;
    let bulk = Store::from(super::bulk(store));
    let write = bulk.write(move |db| {
        Box::pin(async move {
            sqlx::query(CORRECT).bind(now).execute(&mut *db).await?;
            if sqlx::query(TURN).bind(now).execute(&mut *db).await?.rows_affected() == 1 {
                sqlx::query(OLD).bind(now / HOUR - KEPT).execute(&mut *db).await?;
                sqlx::query(UNUSED).execute(db).await?;
            }
            Ok(())
        })
    });
    write.await
}
