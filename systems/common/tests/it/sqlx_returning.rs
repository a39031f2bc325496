//! Tests the guide's advice on writes with `RETURNING` in SQLite, using the guide's id counter.

use std::time::Duration;

use sqlx::Executor;
use sqlx::sqlite::{SqliteConnectOptions, SqlitePool, SqlitePoolOptions};

const RESERVE: &str =
    "UPDATE counters SET next = next + $1 WHERE name = 'links' RETURNING next - $1";

/// Reserves one block of ids while a reader keeps SQLite from committing, and another block
/// afterward. Returns the first id of each block, or `None` if `reserve` reported a failure.
async fn blocks(reserve: impl AsyncFn(&SqlitePool) -> Option<i64>) -> [Option<i64>; 2] {
    let directory = tempfile::tempdir().unwrap();
    let options = SqliteConnectOptions::new()
        .filename(directory.path().join("test.db"))
        .create_if_missing(true)
        .busy_timeout(Duration::ZERO);
    let writer = SqlitePoolOptions::new().max_connections(1).connect_lazy_with(options.clone());
    writer.execute("CREATE TABLE counters AS SELECT 'links' AS name, 1 AS next").await.unwrap();

    let reader = SqlitePool::connect_lazy_with(options);
    let mut backup = reader.begin().await.unwrap();
    backup.execute("SELECT * FROM counters").await.unwrap();
    let first = reserve(&writer).await;

    // `reserve` can get its `RETURNING` row before SQLite tries to commit. If the reader's
    // transaction ended before that attempt, the commit would succeed, and there would be no
    // failure to test. So wait for the attempt, by running another statement on the writer's only
    // connection.
    writer.execute("SELECT 1").await.unwrap();
    backup.rollback().await.unwrap();

    [first, reserve(&writer).await]
}

#[tokio::test]
async fn fetch_all_reports_a_failed_commit_unlike_fetch_one_and_fetch_optional() {
    assert!(include_str!("../../../../src/guide/ids.md").contains(RESERVE));
    let query = || sqlx::query_scalar::<_, i64>(RESERVE).bind(100);

    let with_all = blocks(async |pool| query().fetch_all(pool).await.ok()?.pop()).await;
    let with_one = blocks(async |pool| query().fetch_one(pool).await.ok()).await;
    let with_optional = blocks(async |pool| query().fetch_optional(pool).await.ok()?).await;

    assert_eq!(with_all, [None, Some(1)]);
    assert_eq!(with_one, [Some(1), Some(1)]);
    assert_eq!(with_optional, [Some(1), Some(1)]);
}
