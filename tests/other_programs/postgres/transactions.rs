//! Tests the advice on where a transaction begins and ends, relative to retries, caches, and locks.
//! Each check also shows what is lost without the advice.

use std::time::Duration;

use voussoir::breaker::Retry;
use voussoir::cache::{Cache, ManualClock};
use voussoir::redis::SharedLock;

use super::Postgres;
use super::session::Session;
use crate::redis::Node;

const READ: &str = "SELECT value FROM items";
const INCREMENT: &str = "UPDATE items SET value = value + 1";
const RESET: &str = "UPDATE items SET value = 0";

/// Creates a table whose only value is 0, and connects two clients.
fn two_clients(db: &Postgres) -> [Session; 2] {
    db.fill("value INT", [0]);
    [Session::open(db), Session::open(db)]
}

fn read(session: &Session) -> u32 {
    session.query(READ)[0].parse().unwrap()
}

pub(super) fn a_retry_must_repeat_the_whole_transaction(db: &Postgres) {
    const BEGIN: &str = "BEGIN ISOLATION LEVEL SERIALIZABLE";

    let [client, rival] = two_clients(db);
    client.query("CREATE TABLE copies (value INT)");
    let statements = format!("{BEGIN}; SELECT FROM copies; {INCREMENT}");

    for (second_attempt, saved) in [(format!("{statements}; COMMIT"), 1), ("COMMIT".into(), 0)] {
        // Each transaction reads what the other writes, so PostgreSQL refuses the later commit.
        client.query(RESET);
        client.query(&statements);
        rival.query(&format!("{BEGIN}; INSERT INTO copies {READ}; COMMIT"));

        let mut attempts = ["COMMIT", second_attempt.as_str()].into_iter();
        Retry::new(Duration::ZERO).call(|| client.try_query(attempts.next().unwrap())).unwrap();

        assert_eq!(attempts.next(), None, "the first commit has succeeded");
        assert_eq!(read(&rival), saved);
    }
}

pub(super) fn a_key_must_be_removed_after_the_commit(db: &Postgres) {
    let [writer, reader] = two_clients(db);

    for (commits_first, served) in [(true, 1), (false, 0)] {
        let cache = Cache::<(), u32>::new(1);
        let get = || cache.get_or_insert_with(&(), |()| read(&reader));
        writer.query(&format!("{RESET}; BEGIN; {INCREMENT}"));
        assert_eq!(get(), 0);

        if commits_first {
            writer.query("COMMIT");
            cache.remove(&());
        } else {
            cache.remove(&());
            get();
            writer.query("COMMIT");
        }

        assert_eq!(get(), served);
    }
}

pub(super) fn a_loader_in_a_transaction_shares_uncommitted_rows(db: &Postgres) {
    let [caller, separate] = two_clients(db);

    for (loader, served) in [(&separate, 0), (&caller, 1)] {
        let cache = Cache::<(), u32>::new(1);

        caller.query(&format!("BEGIN; {INCREMENT}"));
        cache.get_or_insert_with(&(), |()| read(loader));
        caller.query("ROLLBACK");

        assert_eq!(cache.get(&()), Some(served));
    }
}

pub(super) fn a_failed_refresh_silently_aborts_its_transaction(db: &Postgres) {
    const TTL: Duration = Duration::from_mins(1);

    let [caller, separate] = two_clients(db);

    for (loader, saved) in [(&separate, 1), (&caller, 0)] {
        let clock = ManualClock::new();
        let options = Cache::<(), Vec<String>>::builder(1).ttl(TTL).clock(&clock);
        let cache = options.refresh_ahead(TTL / 2).background_timeout(TTL).build().unwrap();
        cache.insert((), Vec::new());
        clock.advance(Duration::from_secs(59));

        // A read starts a refresh only by chance, so read many times. The caller sees no error.
        caller.query(&format!("{RESET}; BEGIN; {INCREMENT}"));
        for _ in 0..100 {
            cache.get_or_load(&(), |()| loader.try_query("SELECT 1 / 0")).unwrap();
        }
        caller.query("COMMIT");

        assert_eq!(read(&caller), saved);
    }
}

/// Two clients take turns at a lock, and each places an order unless it finds one.
#[tokio::main(flavor = "current_thread")]
pub(super) async fn a_lock_must_cover_the_whole_transaction(db: &Postgres) {
    // The first query of this transaction takes the snapshot that all later queries see.
    const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";
    const ORDER: &str = "INSERT INTO orders SELECT 1 WHERE NOT EXISTS (SELECT FROM orders)";

    let Some(redis) = Node::start("--appendonly no") else { return };
    let locks = SharedLock::new(&redis.connect().await).ttl(Duration::from_hours(1)).unwrap();
    let clients = [Session::open(db), Session::open(db)];
    clients[0].query("CREATE TABLE orders (cart INT)");

    let count_orders = async |before: &str, locked: &str, after: &str| {
        for client in &clients {
            client.query(before);
        }
        for client in &clients {
            let work = async |_| client.query(locked);
            locks.run_within("cart", Duration::from_secs(30), work).await.unwrap().unwrap();
        }
        for client in &clients {
            client.query(after);
        }
        clients[0].query("DELETE FROM orders RETURNING cart").len()
    };

    assert_eq!(count_orders("", &format!("{BEGIN}; {ORDER}; COMMIT"), "").await, 1);
    assert_eq!(count_orders("", &format!("BEGIN; {ORDER}"), "COMMIT").await, 2);
    assert_eq!(count_orders(BEGIN, &format!("{ORDER}; COMMIT"), "").await, 2);
}
