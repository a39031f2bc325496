//! Tests that with `CONSISTENCY QUORUM`, a key behaves as if there were only one copy of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use redis::aio::MultiplexedConnection;
use stateright::semantics::register::{Register, RegisterOp, RegisterRet};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester};

use crate::cluster::{Cluster, connect, run};

/// The recorded operations on one key. A value of 0 means that the key does not exist.
type History = LinearizabilityTester<u64, Register<u64>>;

static CLIENTS: AtomicU64 = AtomicU64::new(0);

/// Performs an operation and records when it began and ended. Returns whether there was a reply.
///
/// An operation without a reply may take effect at any later time, so it stays open in the history.
async fn perform(
    connection: &mut MultiplexedConnection,
    history: &Mutex<History>,
    client: u64,
    (level, key): (&str, &str),
    write: Option<u64>,
) -> bool {
    let operation = write.map_or(RegisterOp::Read, RegisterOp::Write);
    history.lock().on_invoke(client, operation).unwrap();

    let command = match write {
        Some(number) => format!("CONSISTENCY {level} SET {key} {number}"),
        None => format!("CONSISTENCY {level} GET {key}"),
    };

    let Ok(answer) = run(connection, &command).await else { return false };
    let answer = if write.is_some() {
        RegisterRet::WriteOk
    } else {
        let found: Option<u64> = redis::from_redis_value(answer).unwrap();
        RegisterRet::ReadOk(found.unwrap_or(0))
    };
    history.lock().on_return(client, answer).unwrap();
    true
}

#[tokio::test(flavor = "multi_thread")]
async fn histories_of_concurrent_clients_are_linearizable_while_nodes_are_killed() {
    let cluster = Cluster::start().await;
    let mut addresses = Vec::new();
    for node in 0..5 {
        addresses.push(cluster.address(node).await);
    }

    let done = Arc::new(AtomicBool::new(false));
    let clients = {
        let done = Arc::clone(&done);
        tokio::spawn(async move {
            let mut checked = 0;
            for round in 0..300 {
                let key = format!("register:{round}");
                let history = Arc::new(Mutex::new(History::new(Register(0))));
                let clients: Vec<_> = addresses
                    .iter()
                    .zip(1_u64..5)
                    .map(|(address, number)| {
                        let address = address.clone();
                        let key = key.clone();
                        let history = Arc::clone(&history);
                        tokio::spawn(async move {
                            let mut client = CLIENTS.fetch_add(1, Ordering::Relaxed);
                            let Ok(mut connection) = connect(&address).await else { return };
                            for step in 0..3 {
                                let write = (step % 3 == number % 3).then_some(number * 10 + step);
                                let target = ("QUORUM", &*key);
                                if !perform(&mut connection, &history, client, target, write).await
                                {
                                    client = CLIENTS.fetch_add(1, Ordering::Relaxed);
                                }
                            }
                        })
                    })
                    .collect();
                for client in clients {
                    client.await.unwrap();
                }
                let history = history.lock();
                assert!(history.is_consistent(), "{key} is not linearizable: {history:?}");
                checked += history.len();
            }
            done.store(true, Ordering::Relaxed);
            checked
        })
    };

    for node in (0..5).cycle() {
        if done.load(Ordering::Relaxed) || clients.is_finished() {
            break;
        }
        cluster.kill(node).await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        cluster.restart(node).await;
        cluster.until_recovered().await;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }

    eprintln!("{} operations in 300 histories, all linearizable", clients.await.unwrap());
}

#[tokio::test]
async fn the_checker_detects_a_stale_read_at_consistency_one() {
    let cluster = Cluster::start().await;
    let (key, left, right) = cluster.key_on_both_sides().await;
    let mut left = cluster.connect(left).await.unwrap();
    let mut right = cluster.connect(right).await.unwrap();
    let history = Mutex::new(History::new(Register(0)));

    cluster.cut().await;
    assert!(perform(&mut left, &history, 1, ("ONE", &key), Some(7)).await);
    assert!(perform(&mut right, &history, 2, ("ONE", &key), None).await);
    assert!(!history.lock().is_consistent(), "{history:?}");
}
