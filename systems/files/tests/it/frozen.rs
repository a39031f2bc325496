//! What a release has stored keeps opening. The samples are in `systems/testing/frozen`.

use testing::frozen::check_store;

use crate::support::FILES;

#[tokio::test]
async fn a_sqlite_store_opens() {
    check_store(FILES, "files/sqlite-1").await;
}

#[tokio::test]
async fn a_postgres_backup_opens() {
    check_store(FILES, "files/postgres-1").await;
}

#[tokio::test]
async fn the_versions_of_a_sqlite_store_find_their_moved_files() {
    check_store(FILES, "files/sqlite-1-moves").await;
}

#[tokio::test]
async fn the_versions_of_a_postgres_backup_find_their_moved_files() {
    check_store(FILES, "files/postgres-1-moves").await;
}

#[tokio::test]
async fn a_sqlite_store_keeps_each_files_versions() {
    check_store(FILES, "files/sqlite-2").await;
}

#[tokio::test]
async fn a_postgres_backup_keeps_each_files_versions() {
    check_store(FILES, "files/postgres-2").await;
}

#[tokio::test]
async fn a_sqlite_store_keeps_namesakes_and_the_age_of_links() {
    check_store(FILES, "files/sqlite-3").await;
}

#[tokio::test]
async fn a_postgres_backup_keeps_namesakes_and_the_age_of_links() {
    check_store(FILES, "files/postgres-3").await;
}
