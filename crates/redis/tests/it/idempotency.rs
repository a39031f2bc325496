//! The records that processes share. `tests/payments.rs` of the workspace kills such a process.

use std::time::Duration;

use redis::Commands;
use tokio::time::sleep;
use voussoir_core::{Claim, IdempotencyStore};
use voussoir_redis::SharedIdempotencyTable;

use crate::server::Server;
use crate::{connect, poll_times};

const ENTRY: &str = "idempotency:{ada}:test:k";

async fn table(server: &Server, lease: u64) -> SharedIdempotencyTable {
    let table = SharedIdempotencyTable::new(&connect(server).await, "test", 2);
    table.with_lease(Duration::from_secs(lease)).unwrap()
}

/// Claims a key of Ada, and waits while it is running.
async fn claim(table: &SharedIdempotencyTable, key: &str) -> Claim {
    for _ in 0..1000 {
        match table.claim("ada", key, 100).await {
            Claim::Running => sleep(Duration::from_millis(20)).await,
            claim => return claim,
        }
    }
    panic!("the key stays blocked");
}

async fn keep(claim: Claim, record: &[u8]) {
    let Claim::Granted(keep) = claim else { panic!("the key was not granted") };
    keep(record.to_vec()).await;
}

fn run(server: &Server, command: &str) {
    let words: Vec<_> = command.split(' ').collect();
    redis::Cmd::new().arg(words).exec(&mut server.connection()).unwrap();
}

#[tokio::test]
async fn a_request_may_outlast_its_lease_and_its_record_stays_for_a_day() {
    let Some(server) = Server::start(&[]) else { return };
    let (one, other) = (table(&server, 2).await, table(&server, 2).await);
    let running = claim(&one, "k").await;
    sleep(Duration::from_secs(3)).await;
    assert!(matches!(other.claim("ada", "k", 100).await, Claim::Running));
    keep(running, b"\0\xff").await;
    assert!(matches!(claim(&other, "k").await, Claim::Stored(it) if it == b"\0\xff"));
    assert!((86_300..=86_400).contains(&server.connection().ttl::<_, i64>(ENTRY).unwrap()));
}

#[tokio::test]
async fn a_dropped_claim_frees_its_key() {
    let Some(server) = Server::start(&[]) else { return };
    let table = table(&server, 3600).await;
    for polls in 1..5 {
        poll_times(polls, claim(&table, "k")).await;
        assert!(matches!(claim(&table, "k").await, Claim::Granted(_)));
    }
}

#[tokio::test]
async fn the_first_record_stays_if_a_lease_was_lost() {
    let Some(server) = Server::start(&[]) else { return };
    let table = table(&server, 3600).await;
    let first = claim(&table, "k").await;
    run(&server, &format!("DEL {ENTRY}"));
    let second = claim(&table, "k").await;
    keep(first, b"1").await;
    keep(second, b"2").await;
    assert!(matches!(claim(&table, "k").await, Claim::Stored(it) if it == b"1"));
}

#[tokio::test]
async fn a_client_fills_only_its_own_share() {
    let Some(server) = Server::start(&[]) else { return };
    let table = table(&server, 3600).await;
    run(&server, "ZADD idempotency:{ada}:test 1 expired");
    for key in ["1", "2"] {
        keep(claim(&table, key).await, b"").await;
    }
    assert!(matches!(claim(&table, "3").await, Claim::Unavailable));
    assert!(matches!(claim(&table, "1").await, Claim::Stored(_)));
    assert!(matches!(table.claim("bob", "1", 100).await, Claim::Granted(_)));
}

#[tokio::test]
async fn a_full_or_dead_server_refuses_new_keys() {
    let Some(mut server) = Server::start(&[]) else { return };
    let table = table(&server, 3600).await;
    let running = claim(&table, "k").await;
    run(&server, "CONFIG SET maxmemory 1");
    keep(running, b"paid").await;
    assert!(matches!(claim(&table, "k").await, Claim::Stored(_)));
    assert!(matches!(claim(&table, "new").await, Claim::Unavailable));
    server.kill();
    assert!(matches!(claim(&table, "k").await, Claim::Unavailable));
}

#[tokio::test]
async fn a_record_is_stored_after_a_short_outage() {
    let Some(server) = Server::start(&[]) else { return };
    let table = table(&server, 10).await;
    let running = claim(&table, "k").await;
    run(&server, "ACL SETUSER default -@scripting");
    keep(running, b"paid").await;
    run(&server, "ACL SETUSER default +@all");
    assert!(matches!(claim(&table, "k").await, Claim::Stored(_)));
}
