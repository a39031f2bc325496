//! The statements for the database. All times come from its clock.

pub(crate) mod commands;
pub(crate) mod phrases;
pub(crate) mod searches;

use common::{Error, Schema, Store};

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
        return Err("`--api-key` is not the key with which this database was created".into());
    }
    migrate(&store, key).await?;
    Ok(store)
}

/// Returns the database for statements that visit all searches.
fn bulk(store: &Store) -> common::Db {
    store.db().with_timeout(std::time::Duration::from_mins(2))
}

/// Adds the hashes that the first version did not have. The schema cannot, because that needs the key.
async fn migrate(store: &Store, key: &Key) -> Result<(), Error> {
    const WITHOUT_FORM: &str = "select phrase, text from phrases where phrase in \
                                (select phrase from searches group by phrase having count(form) = 0)";
    let pool = &bulk(store);
    let phrases: Vec<(i64, String)> = sqlx::query_as(WITHOUT_FORM).fetch_all(pool).await?;
    let blocked: Vec<String> =
        sqlx::query_scalar("select text from blocked").fetch_all(pool).await?;
    if phrases.is_empty() && blocked.is_empty() {
        return Ok(());
    }
    // That version left copies of texts in unused parts of the file, where no erasure reaches them.
    if let Some(vacuum) = store.pick(Some("vacuum"), None) {
        sqlx::query(vacuum).execute(pool).await?;
    }
    for portion in phrases.chunks(100) {
        let updates = portion.iter().map(|(phrase, text)| {
            let update = sqlx::query("update searches set form = $2 where phrase = $1");
            update.bind(*phrase).bind(block(key, text).0)
        });
        commands::run(store, updates.collect()).await?;
    }
    for text in blocked {
        commands::block(store, block(key, &text)).await?;
    }
    store.execute(sqlx::query("delete from blocked")).await?;
    Ok(())
}
