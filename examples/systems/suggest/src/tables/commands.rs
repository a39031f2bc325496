//! The statements for the commands of the operator. Each command raises the version, which all nodes watch.

use common::store::{Statement, Store, StoreError};
use futures_util::TryStreamExt;
use sqlx::AssertSqlSafe;

use super::searches::HAS_PEOPLE;
use crate::blocks::Block;

/// The number of rows that a command has changed.
type Changed = Result<u64, StoreError>;

pub(crate) async fn version(store: &Store) -> sqlx::Result<i64> {
    sqlx::query_scalar("select version from state").fetch_one(store.pool()).await
}

pub(crate) async fn blocks(store: &Store) -> sqlx::Result<Vec<Block>> {
    sqlx::query_as("select form, length from blocks").fetch_all(store.pool()).await
}

pub(crate) async fn block(store: &Store, (form, length): Block) -> Changed {
    let insert = sqlx::query("insert into blocks values ($1, $2) on conflict do nothing");
    run(store, vec![insert.bind(form).bind(length)]).await
}

pub(crate) async fn unblock(store: &Store, (form, _): Block) -> Changed {
    run(store, vec![sqlx::query("delete from blocks where form = $1").bind(form)]).await
}

/// Deletes the text and the searches of a phrase, in all spellings that have its form.
pub(crate) async fn erase_phrase(store: &Store, phrase: i64, (form, _): Block) -> Changed {
    let delete = |table| {
        let delete = format!(
            "delete from {table} where phrase = $1 \
             or phrase in (select phrase from searches where form = $2)"
        );
        sqlx::query(AssertSqlSafe(delete)).bind(phrase).bind(form)
    };
    run(store, vec![delete("phrases"), delete("searches")]).await
}

/// Deletes the searches of a person, and the text of the phrases that then have fewer than `people`.
///
/// Reads all searches, because a person has another hash for each phrase. `person` computes it.
pub(crate) async fn erase_person(
    store: &Store,
    person: impl Fn(i64) -> i64,
    people: i64,
) -> Changed {
    const DELETE: &str = "delete from searches where phrase = $1 and $2 in (cookie, address)";
    let select = "select phrase, cookie, address from searches";
    let db = super::bulk(store);
    let mut rows = sqlx::query_as::<_, (i64, Option<i64>, i64)>(select).fetch(&db);
    let mut statements = Vec::new();
    while let Some((phrase, cookie, address)) = rows.try_next().await? {
        if [cookie, Some(address)].contains(&Some(person(phrase))) {
            let withdraw = format!("delete from phrases where phrase = $1 and not {HAS_PEOPLE}");
            statements.push(sqlx::query(DELETE).bind(phrase).bind(person(phrase)));
            statements.push(sqlx::query(AssertSqlSafe(withdraw)).bind(phrase).bind(people));
        }
    }
    run(store, statements).await
}

/// Runs statements, and raises the version in the same transaction.
pub(crate) async fn run(store: &Store, statements: Vec<Statement>) -> Changed {
    let write = store.write(|db| {
        Box::pin(async move {
            sqlx::query("update state set version = version + 1").execute(&mut *db).await?;
            let mut changed = 0;
            for statement in statements {
                changed += statement.execute(&mut *db).await?.rows_affected();
            }
            Ok(changed)
        })
    });
    write.await
}

/// Empties the log of SQLite, which still contains deleted texts.
pub(crate) async fn clear_log(store: &Store) -> sqlx::Result<()> {
    let Some(clear) = store.pick(Some("pragma wal_checkpoint(truncate)"), None) else {
        return Ok(());
    };
    if sqlx::query_scalar::<_, i64>(clear).fetch_one(store.pool()).await? != 0 {
        tracing::warn!("the database is busy, so deleted texts stay in its log for now");
    }
    Ok(())
}
