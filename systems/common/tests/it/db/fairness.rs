//! Checks that one client of the database cannot starve the others. The tests check the order in
//! which calls run, instead of measuring time.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use common::client::Client;
use common::db::{Db, DbError, Sql, sql};
use futures_util::FutureExt;
use testing::{Data, eventually};
use tokio::task::JoinSet;

use super::{insert, open};

const FLOOD: usize = 200;

#[derive(Clone, Copy, Debug)]
enum Flood {
    Reads,
    Writes,
    Transactions,
}

impl Flood {
    async fn send(self, db: &Db, size: i64) -> Result<(), DbError> {
        let mut statement = sql!(
            "with recursive n(x) as (select 1 union all select x + 1 from n where x < :size)",
            size
        );
        statement.push(match self {
            Self::Reads => sql!("select count(*) from n"),
            _ => sql!("insert into notes(id) select x from n where x = 0"),
        });

        if let Self::Transactions = self {
            let mut tx = db.begin().await?;
            tx.execute(statement).await?;
            return tx.commit().await;
        }
        db.execute(statement).await.map(drop)
    }
}

#[tokio::test]
async fn a_flood_from_one_client_does_not_starve_another() {
    for flood in [Flood::Reads, Flood::Writes, Flood::Transactions] {
        let data = Data::new();
        let db = open(&data).await;
        let done = Arc::new(AtomicUsize::new(0));

        let mut tasks = JoinSet::new();
        for _ in 0..FLOOD {
            let db = db.clone();
            let done = Arc::clone(&done);
            tasks.spawn(Client::account("bob").scope(async move {
                flood.send(&db, 100_000).await.ok();
                done.fetch_add(1, SeqCst);
            }));
        }
        tokio::task::yield_now().await;

        // With a plain FIFO queue, Bob's whole flood would run before Ada's call.
        Client::account("ada").scope(flood.send(&db, 1)).await.unwrap();
        let before = done.load(SeqCst);
        assert!(before < FLOOD / 2, "{flood:?}: {before} calls of the flood went first");
    }
}

#[tokio::test]
async fn a_canceled_query_uses_its_clients_share_of_the_database_while_still_running() {
    const ENDLESS: &str =
        "with recursive n(x) as (select 1 union all select x from n) select count(*) from n";

    let data = Data::new();
    let db = open(&data).await;

    let slow = db.with_timeout(Duration::from_secs(4));
    for _ in 0..20 {
        let endless = Sql::per_dialect(ENDLESS, "select pg_sleep(60)");
        Client::account("bob").scope(slow.execute(endless)).now_or_never();
    }

    // Bob's abandoned reads are still running, and use up his share of the database's connections.
    // So his next read has to wait, while Ada's does not.
    let bob = Client::account("bob").scope(db.now());
    let ada = Client::account("ada").scope(db.now());
    tokio::select! {
        biased;
        _ = bob => panic!("the share of the client was free again"),
        now = ada => drop(now.unwrap()),
    }
}

#[tokio::test]
async fn a_client_with_slow_sqlite_writes_is_paused_so_that_other_clients_can_write() {
    let data = Data::local();
    let db = open(&data).await;
    let started = Arc::new(AtomicUsize::new(0));

    let mut tasks = JoinSet::new();
    for _ in 0..20 {
        let db = db.clone();
        let started = Arc::clone(&started);
        tasks.spawn(Client::account("bob").scope(async move {
            let tx = db.begin().await?;
            started.fetch_add(1, SeqCst);
            tokio::time::sleep(Duration::from_millis(500)).await;
            tx.commit().await
        }));
    }
    eventually("the slow writes have begun", async || started.load(SeqCst) > 0).await;

    // The SQLite writer makes Bob pause between his slow writes. Otherwise, one of them would run
    // after each of Ada's eight writes.
    for id in 0..8 {
        Client::account("ada").scope(db.execute(insert(id))).await.unwrap();
    }
    let slow_writes = started.load(SeqCst);
    assert!(slow_writes < 8, "{slow_writes} slow writes");
}
