//! What a release has stored keeps opening. The samples are in `systems/testing/frozen`.

use testing::frozen::check_store;

use crate::support::FEED;

#[tokio::test]
async fn a_sqlite_store_opens() {
    check_store(FEED, "feed/sqlite-1").await;
}

#[tokio::test]
async fn a_postgres_backup_opens() {
    check_store(FEED, "feed/postgres-1").await;
}

#[cfg(feature = "redis")]
#[tokio::test]
async fn changes_in_redis_still_count() {
    check_store(FEED, "feed/redis-1").await;
}

#[tokio::test]
async fn a_sqlite_store_keeps_the_answers_to_a_deleted_reply() {
    check_store(FEED, "feed/sqlite-2").await;
}

#[tokio::test]
async fn a_postgres_backup_keeps_the_answers_to_a_deleted_reply() {
    check_store(FEED, "feed/postgres-2").await;
}

#[tokio::test]
async fn a_sqlite_store_knows_which_files_are_cleaned() {
    check_store(FEED, "feed/sqlite-3").await;
}

#[tokio::test]
async fn a_postgres_backup_knows_which_files_are_cleaned() {
    check_store(FEED, "feed/postgres-3").await;
}
