//! The statements for the database. All times come from its clock.

pub(crate) mod commands;
pub(crate) mod phrases;
pub(crate) mod searches;

use service::{Error, Schema, Store};

use crate::blocks::block;
use crate::key::Key;

const SCHEMA: Schema =
    Schema::new("suggest", &[include_str!("schema/1.sql"), include_str!("schema/2.sql")]);

/// Opens the database, and checks that it belongs to this key.
pub(crate) async fn open(url: &str, key: &Key) -> Result<Store, Error> {
    let store = Store::open(url, &[SCHEMA]).await?;
    let insert = "insert into keys(id, hash) values (0, $1) on conflict do nothing";
    store.execute(sqlx::query(insert).bind(key.hash("key"))).await?;
    let first: i64 = sqlx::query_scalar("select hash from keys").fetch_one(store.pool()).await?;
    if first != key.hash("key") {
        return Err("`--key` is not the key with which this database was created".into());
    }
    // The first version stored blocked phrases as text.
    let select = sqlx::query_scalar::<_, String>("select text from blocked");
    for text in select.fetch_all(store.pool()).await? {
        commands::block(&store, block(key, &text)).await?;
    }
    store.execute(sqlx::query("delete from blocked")).await?;
    Ok(store)
}
