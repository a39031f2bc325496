use common::db::Tx;
use common::store::{Schema, Store, StoreError};
use futures_util::future::join_all;
use sqlx::Row;
use testing::Data;

const NOTES: &str = "create table notes(id bigint primary key, text text not null)";
const SCHEMA: Schema = Schema::new("notes", &[NOTES]);

/// Opens the database that the options of a system would open.
pub(crate) async fn open(data: &Data, schemas: &[Schema]) -> Store {
    let options = data.options();
    let store =
        options.iter().position(|option| option == "--store").map(|at| options[at + 1].clone());
    let options = common::Options { data: data.folder().into(), store, ..Default::default() };
    Store::open(&options.store("a name?").unwrap(), schemas).await.unwrap()
}

async fn insert(connection: &mut Tx, id: i64) -> sqlx::Result<()> {
    let insert = sqlx::query("insert into notes(id, text) values ($1, 'a')").bind(id);
    insert.execute(connection).await.map(drop)
}

async fn count(store: &Store) -> i64 {
    let select = sqlx::query("select count(*) from notes");
    select.fetch_one(store.pool()).await.unwrap().get(0)
}

#[tokio::test]
async fn a_failed_write_changes_nothing_and_spares_the_others() {
    let data = Data::new();
    let store = open(&data, &[SCHEMA]).await;
    // All of these share few transactions. Every third one fails after its first statement.
    let writes = (0..90_i64).map(|id| {
        store.write(move |connection| {
            Box::pin(async move {
                insert(connection, id).await?;
                if id % 3 == 0 { insert(connection, id).await } else { Ok(()) }
            })
        })
    });
    let results = join_all(writes).await;
    for (id, result) in results.iter().enumerate() {
        assert_eq!(matches!(result, Err(StoreError::Database(_))), id % 3 == 0, "{id}: {result:?}");
    }
    assert_eq!(count(&store).await, 60);
}
