//! The rows of subscriptions.

use common::Store;

use super::parts::{Result, lock_person};

pub(crate) const MAX_PER_PERSON: i64 = 1000;

/// Returns false if the person has too many other subscriptions.
pub(crate) async fn add(store: &Store, person: String, owner: String) -> Result<bool> {
    const OTHERS: &str = "select count(*) from subscriptions where person = $1 and owner <> $2";
    const INSERT: &str =
        "insert into subscriptions(person, owner) values ($1, $2) on conflict do nothing";
    let lock = lock_person(store, &person);
    let write = store.write(|db| {
        Box::pin(async move {
            lock.execute(&mut *db).await?;
            let others = sqlx::query_scalar::<_, i64>(OTHERS).bind(&person).bind(&owner);
            let has_room = others.fetch_one(&mut *db).await? < MAX_PER_PERSON;
            if has_room {
                sqlx::query(INSERT).bind(person).bind(owner).execute(db).await?;
            }
            Ok(has_room)
        })
    });
    write.await
}

pub(crate) async fn remove(store: &Store, person: String, owner: String) -> Result<()> {
    let delete = sqlx::query("delete from subscriptions where person = $1 and owner = $2");
    store.execute(delete.bind(person).bind(owner)).await.map(drop)
}

pub(crate) async fn has(store: &Store, person: &str, owner: &str) -> Result<bool> {
    let select = sqlx::query("select 1 from subscriptions where person = $1 and owner = $2");
    Ok(select.bind(person).bind(owner).fetch_optional(store.pool()).await?.is_some())
}
