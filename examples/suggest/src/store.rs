//! All statements for the database.

use service::Error;
use service::jobs::now;
use service::store::{Store, StoreError};
use sqlx::Row;

/// An hour in milliseconds.
const HOUR: i64 = 3_600_000;

/// The hours for which a search is stored.
const KEPT: i64 = 30 * 24;

/// The weight of a search that somebody typed. Weights are integers, and searches lose theirs over time.
pub(crate) const TYPED: i64 = 1_000;

/// The weight of a search that somebody picked from the suggestions. If it counted fully, whatever is
/// suggested would stay popular because it is suggested.
pub(crate) const PICKED: i64 = 100;

/// The text of a phrase, the start of an hour in seconds since 1970, and the sum of the weights of its
/// searches in this hour.
pub(crate) type Popularity = (String, u64, i64);

/// The tables of `schema.sql`.
pub(crate) struct Tables(Store);

impl Tables {
    /// Opens the database. `key` is the hash of the key.
    pub(crate) async fn open(url: &str, key: i64) -> Result<Self, Error> {
        let store =
            Store::open(url, &[service::Schema::new("suggest", &[include_str!("schema.sql")])])
                .await?;
        let first = store.write(move |connection| {
            Box::pin(async move {
                let insert = "insert into keys(id, hash) values (0, $1) on conflict do nothing";
                sqlx::query(insert).bind(key).execute(&mut *connection).await?;
                sqlx::query("select hash from keys").fetch_one(connection).await?.try_get(0)
            })
        });
        let first: i64 = first.await?;
        if first != key {
            return Err("`--key` is not the key with which this database was created".into());
        }
        Ok(Self(store))
    }

    /// Stores a search when it is the first of this person and phrase in this hour, and returns whether
    /// a suggestion becomes more popular. `phrase` and `person` are hashes. The text is stored as soon as
    /// `people` have searched for it.
    pub(crate) async fn add(
        &self,
        text: String,
        phrase: i64,
        person: i64,
        picked: bool,
        people: i64,
    ) -> Result<bool, StoreError> {
        const SEARCH: &str = "insert into searches(phrase, person, hour, picked) \
                              values ($1, $2, $3, $4) on conflict do nothing";
        const PHRASE: &str = "insert into phrases(phrase, text) select $1, $2 where $3 <= \
            (select count(*) from (select distinct person from searches where phrase = $1 limit $3) p) \
            on conflict do nothing";
        // Otherwise, PostgreSQL does not see the people who search at the same time.
        let lock = self.0.pick(None, Some("select pg_advisory_xact_lock($1)"));
        let write = self.0.write(move |connection| {
            Box::pin(async move {
                if let Some(lock) = lock.filter(|_| people > 0) {
                    sqlx::query(lock).bind(phrase).execute(&mut *connection).await?;
                }
                let search = sqlx::query(SEARCH).bind(phrase).bind(person);
                let search = search.bind(now() / HOUR).bind(picked).execute(&mut *connection);
                let is_new = search.await?.rows_affected() == 1;
                let text = sqlx::query(PHRASE).bind(phrase).bind(text).bind(people);
                let is_published = text.execute(connection).await?.rows_affected() == 1;
                Ok(is_published || people == 0 && is_new)
            })
        });
        write.await
    }

    /// Returns how popular the phrases were in each hour, after it has deleted what is too old.
    pub(crate) async fn popularity(&self) -> Result<Vec<Popularity>, StoreError> {
        const OLD: &str = "delete from searches where hour < $1";
        const UNUSED: &str = "delete from phrases where not exists \
                              (select 1 from searches where searches.phrase = phrases.phrase)";
        const SELECT: &str = "select text, hour, \
            cast(sum(case when picked then $1 else $2 end) as bigint) \
            from searches join phrases on searches.phrase = phrases.phrase group by text, hour";
        let delete = self.0.write(|connection| {
            Box::pin(async {
                let old = sqlx::query(OLD).bind(now() / HOUR - KEPT);
                if old.execute(&mut *connection).await?.rows_affected() > 0 {
                    sqlx::query(UNUSED).execute(connection).await?;
                }
                Ok(())
            })
        });
        delete.await?;
        let select = sqlx::query(SELECT).bind(PICKED).bind(TYPED);
        let rows = select.fetch_all(self.0.pool()).await?;
        let popularity = rows.iter().map(|row| {
            let at = 3_600 * row.try_get::<i64, _>(1)?.cast_unsigned();
            Ok((row.try_get(0)?, at, row.try_get(2)?))
        });
        Ok(popularity.collect::<sqlx::Result<_>>()?)
    }

    /// Blocks a phrase, or allows it again.
    pub(crate) async fn block(&self, text: String, blocked: bool) -> Result<(), StoreError> {
        let change = if blocked {
            "insert into blocked(text) values ($1) on conflict do nothing"
        } else {
            "delete from blocked where text = $1"
        };
        self.0.execute(sqlx::query(change).bind(text)).await?;
        Ok(())
    }

    /// Returns the blocked phrases.
    pub(crate) async fn blocked(&self) -> Result<Vec<String>, StoreError> {
        let rows = sqlx::query("select text from blocked").fetch_all(self.0.pool()).await?;
        Ok(rows.iter().map(|row| row.try_get(0)).collect::<sqlx::Result<_>>()?)
    }
}
