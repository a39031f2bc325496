//! Checks that a database in an incompatible format is refused, and is left unchanged.

use common::db::{Db, sql};
use testing::Data;

use super::{SCHEMA, ids, insert, open};

const UNMARK: &str = "delete from schemas where name = 'format'";

#[tokio::test]
async fn a_database_in_another_format_is_refused_even_with_the_same_migration_count() {
    for (change, expected) in [
        (UNMARK, "an older format"),
        ("drop table schemas", "an older format"),
        ("update schemas set version = 2 where name = 'format'", "a newer format"),
    ] {
        let data = Data::new();
        let db = open(&data).await;
        db.execute(insert(1)).await.unwrap();
        db.execute(sql!(change)).await.unwrap();

        for _start in 0..2 {
            let error = Db::open(&data.store("notes"), &[SCHEMA]).await.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        assert_eq!(ids(&db).await, [1]);
    }
}

#[tokio::test]
async fn opening_a_backup_in_an_older_format_fails_without_changing_the_file() {
    let data = Data::local();
    let db = open(&data).await;
    let file = data.directory().join("backup.db");
    db.execute(sql!(UNMARK)).await.unwrap();
    db.execute(sql!("vacuum into :file", file = file.to_str().unwrap())).await.unwrap();
    let before = std::fs::read(&file).unwrap();

    Db::open(&data.store("backup"), &[SCHEMA]).await.unwrap_err();
    assert!(std::fs::read(&file).unwrap() == before, "the file has changed");
}
