//! Servers that are full of locks and idempotency keys that have ended.

use std::time::Duration;

use voussoir_core::{Claim, ClaimRequest, IdempotencyStore};
use voussoir_redis::SharedIdempotencyTable;

use crate::server::Server;
use crate::work::Work;
use crate::{connect, eventually};

/// Adds `count` entries to `set` that have ended long ago.
fn add_ended(server: &Server, set: &str, count: u32) {
    let entries: Vec<_> = (0..count).map(|number| (1, format!("ended {number}"))).collect();
    redis::cmd("ZADD").arg(set).arg(entries).exec(&mut server.connection()).unwrap();
}

fn count_ended(server: &Server, set: &str) -> u32 {
    redis::cmd("ZCOUNT").arg((set, 1, 1)).query(&mut server.connection()).unwrap()
}

fn only_key(server: &Server, pattern: &str) -> String {
    let [key] = server.query(&format!("KEYS {pattern}"));
    key
}

#[tokio::test]
async fn ended_keys_let_no_new_response_exceed_maxmemory() {
    let Some(server) = Server::start(&[]) else { return };
    let redis = connect(&server).await;
    assert_eq!(Work::Payment.run(&redis, "first").await, Ok(true));
    let ledger = only_key(&server, "*ledger");
    add_ended(&server, &ledger, 10);

    server.run("CONFIG SET maxmemory 1");
    let table = SharedIdempotencyTable::new(&redis, "payments", 10);
    let claim = table.claim(ClaimRequest::new("ada", "second", 100)).await;
    assert!(matches!(claim, Claim::Unavailable));

    // The refusal makes room, and needs no withdrawal, whose mark would take memory.
    assert_eq!(count_ended(&server, &ledger), 0);
    assert_eq!(Work::Payment.run(&redis, "first").await, Ok(false));
    assert_eq!(server.query::<u32>("DBSIZE"), 3);
}

#[tokio::test]
async fn a_call_removes_only_a_few_hundred_ended_entries() {
    for (work, patterns) in
        [(Work::Job, &["lock:*ledger"][..]), (Work::Payment, &["*ledger", "*:payments"])]
    {
        let Some(server) = Server::start(&[]) else { return };
        let redis = connect(&server).await;
        assert_eq!(work.run(&redis, "k").await, Ok(true));
        let sets: Vec<_> = patterns.iter().map(|pattern| only_key(&server, pattern)).collect();
        for set in &sets {
            add_ended(&server, set, 600);
        }

        for left in [344, 88, 0, 0] {
            server.run(&format!("DEL {}", only_key(&server, "*:k")));
            assert_eq!(work.run(&redis, "k").await, Ok(true));
            for set in &sets {
                assert_eq!(count_ended(&server, set), left, "{set}");
            }
        }
        assert_eq!(work.run(&redis, "k").await, Ok(false));
    }
}

#[tokio::test]
async fn ended_entries_take_none_of_a_clients_share() {
    let Some(server) = Server::start(&[]) else { return };
    let table = SharedIdempotencyTable::new(&connect(&server).await, "test", 2);
    add_ended(&server, "idempotency:{ada}:test", 1_000);

    for key in ["1", "2"] {
        let claim = table.claim(ClaimRequest::new("ada", key, 100)).await;
        let Claim::Granted(keep) = claim else { panic!("the share has room for {key}") };
        keep(Some(Vec::new())).await;
    }
    let claim = table.claim(ClaimRequest::new("ada", "3", 100)).await;
    assert!(matches!(claim, Claim::ShareFull(_)));
}

/// The next sweep of the same ledger can be days away.
#[tokio::test]
async fn a_sweep_goes_on_until_its_ledger_has_no_ended_entries() {
    let Some(server) = Server::start(&[]) else { return };

    // The first sweep chooses its slot at random, so lead it to a ledger that the test has filled.
    let url = crate::proxy::rewriting(&server, |words| {
        if matches!(&words[..], [_, _, _, key] if key.ends_with(b" ledger")) {
            words[3] = b"swept".to_vec();
        }
    });
    let redis = crate::patient(crate::try_connect(&url).await.unwrap());
    add_ended(&server, "swept", 1_000);
    Work::Payment.run(&redis, "k").await.unwrap();

    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(10)).await;
    tokio::time::resume();
    Work::Payment.run(&redis, "k").await.unwrap();

    eventually("the ledger is empty", async || count_ended(&server, "swept") == 0).await;
}
