//! Tests of the data layer. With `.ci/with-servers`, they use PostgreSQL.

mod batches;
mod deadlines;
mod fairness;
mod nodes;
mod portable;
mod proxy;
mod transactions;

use common::db::{Db, Schema, Sql, sql};
use testing::Data;

const SCHEMA: Schema = Schema::new(
    "notes",
    &["create table notes(id bigint primary key, text text not null default '')"],
);

async fn open(data: &Data) -> Db {
    Db::open(&data.store("notes"), &[SCHEMA]).await.unwrap()
}

/// Returns a new database in PostgreSQL. The gate runs these tests a second time, with the servers.
fn postgres() -> Option<Data> {
    let data = Data::new();
    if data.postgres().is_none() {
        testing::skip("run it with .ci/with-servers");
        return None;
    }
    Some(data)
}

fn insert(id: i64) -> Sql {
    sql!("insert into notes(id) values (:id)", id)
}

async fn ids(db: &Db) -> Vec<i64> {
    db.all(sql!("select id from notes order by id")).await.unwrap()
}
