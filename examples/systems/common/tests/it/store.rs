use std::collections::HashSet;
use std::time::{Duration, Instant, UNIX_EPOCH};

use common::db::Tx;
use common::store::{Schema, Store, StoreError};
use futures_util::FutureExt;
use futures_util::future::join_all;
use sqlx::{AssertSqlSafe, Row};
use testing::Data;

const NOTES: &str = "create table notes(id bigint primary key, text text not null)";
const SCHEMA: Schema = Schema::new("notes", &[NOTES]);

/// Opens the database that the options of a system would open.
pub(crate) async fn open(data: &Data, schemas: &[Schema]) -> Store {
    try_open(data, schemas).await.unwrap()
}

async fn try_open(data: &Data, schemas: &[Schema]) -> Result<Store, StoreError> {
    let options = data.options();
    let store =
        options.iter().position(|option| option == "--store").map(|at| options[at + 1].clone());
    let options = common::Options { data: data.folder().into(), store, ..Default::default() };
    Ok(Store::open(&options.store("a name?").unwrap(), schemas).await?)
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

#[tokio::test]
async fn dropped_writes_do_not_stop_others() {
    let data = Data::new();
    let store = open(&data, &[SCHEMA]).await;
    for id in 0..20_u32 {
        let write = store.write(move |connection| Box::pin(insert(connection, id.into())));
        drop(tokio::time::timeout(id * Duration::from_micros(50), write).await);
    }
    store.write(|connection| Box::pin(insert(connection, 100))).await.unwrap();
    assert!(count(&store).await >= 1);
}

#[tokio::test]
async fn a_write_that_is_canceled_while_it_waits_does_not_run() {
    let data = Data::new();
    let store = open(&data, &[SCHEMA]).await;

    // On this single thread, the writer cannot run before the future is dropped.
    store.write(|connection| Box::pin(insert(connection, 1))).now_or_never();
    store.write(|connection| Box::pin(insert(connection, 2))).await.unwrap();
    assert_eq!(count(&store).await, 1);
}

#[tokio::test]
async fn one_commit_carries_many_writes() {
    let data = Data::new();
    let store = open(&data, &[SCHEMA]).await;
    if store.pick("sqlite", "postgres") == "postgres" {
        testing::skip("only with SQLite");
        return;
    }
    // Another connection sees only committed rows, so all writes of one commit see the same number.
    let writes = (0..500).map(|id| {
        let reader = store.clone();
        store.write(move |connection| {
            Box::pin(async move {
                insert(connection, id).await?;
                Ok(count(&reader).await)
            })
        })
    });
    let commits: HashSet<_> = join_all(writes).await.into_iter().map(Result::unwrap).collect();
    assert!(commits.len() <= 10, "500 writes took {} commits", commits.len());
    assert_eq!(count(&store).await, 500);
}

#[tokio::test]
async fn each_step_of_a_schema_runs_once_or_not_at_all() {
    const AUTHOR: &str = "alter table notes add column author text not null default 'ada'";
    let data = Data::new();
    let old = open(&data, &[SCHEMA]).await;
    old.write(|connection| Box::pin(insert(connection, 1))).await.unwrap();
    try_open(&data, &[Schema::new("notes", &[NOTES, AUTHOR, "nonsense"])]).await.unwrap_err();
    open(&data, &[SCHEMA]).await;

    let module = Schema::new("module", &["create table other(id bigint)"]);
    let schemas = [module, Schema::new("notes", &[NOTES, AUTHOR])];
    let (new, _) = tokio::join!(open(&data, &schemas), open(&data, &schemas));
    let select = sqlx::query("select author from notes where not exists (select 1 from other)");
    assert_eq!(select.fetch_one(new.pool()).await.unwrap().get::<String, _>(0), "ada");

    let error = try_open(&data, &[SCHEMA]).await.unwrap_err().to_string();
    assert!(error.contains("`notes` has version 2, expected at most 1"), "{error}");
}

#[tokio::test]
async fn the_database_tells_the_time_in_milliseconds() {
    let data = Data::new();
    let store = open(&data, &[]).await;
    let now = || i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    let (before, time, after) = (now(), store.now().await.unwrap(), now());
    assert!((before - 1..=after + 1).contains(&time), "{before} {time} {after}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_loses_no_acknowledged_write() {
    let data = Data::new();
    let store = open(&data, &[SCHEMA]).await;
    if store.pick("sqlite", "postgres") == "postgres" {
        testing::skip("only with SQLite");
        return;
    }
    let limit = |pages| sqlx::query(AssertSqlSafe(format!("pragma max_page_count = {pages}")));
    store.fetch(limit(60)).await.unwrap();
    let writes = (0..200_i64).map(|id| {
        let insert = "insert into notes(id, text) values ($1, $2)";
        store.execute(sqlx::query(insert).bind(id).bind("long ".repeat(500)))
    });
    let acknowledged = join_all(writes).await.iter().filter(|result| result.is_ok()).count();
    assert_eq!(count(&store).await, i64::try_from(acknowledged).unwrap());
    // The disk has space again.
    store.fetch(limit(10_000)).await.unwrap();
    store.write(|connection| Box::pin(insert(connection, 1_000))).await.unwrap();
}

#[tokio::test]
async fn an_unreachable_database_is_named_soon() {
    let start = Instant::now();
    let error = Store::open("postgres://ada:secret@127.0.0.1:1/links", &[]).await.unwrap_err();
    assert!(start.elapsed() < Duration::from_secs(20));
    assert!(
        error.to_string().contains("database") && !error.to_string().contains("secret"),
        "{error}"
    );
}
