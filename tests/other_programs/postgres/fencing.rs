//! The fencing statements of `SharedLock`, judged by comparing a balance with its ledger.

use std::time::Duration;

use voussoir::redis::SharedLock;

use super::session::{Session, bind};
use super::{Postgres, statements_of};
use crate::redis::Node;

const PAGE: &str = include_str!("../../../crates/redis/src/lock.rs");
const COLUMN: &str = "fence BIGINT NOT NULL DEFAULT 0";

/// A control, which compares the tokens only when it writes.
const CHECKS_ONLY_THE_WRITE: [&str; 2] = [
    "SELECT balance FROM accounts WHERE id = :id",
    "UPDATE accounts SET balance = :balance, fence = :fence WHERE id = :id AND fence <= :fence",
];

/// An account whose deposits are 1 each, so that its balance should equal its rows in the ledger.
struct Account {
    session: Session,
    read: String,
    write: String,
}

impl Account {
    fn open(db: &Postgres, [read, write]: [String; 2]) -> Self {
        let session = Session::open(db);
        session.query(&format!(
            "CREATE TEMP TABLE accounts (id BIGINT, balance BIGINT, {COLUMN});
             CREATE TEMP TABLE ledger (account BIGINT);
             INSERT INTO accounts VALUES (1, 0)"
        ));
        Self { session, read, write }
    }

    fn as_printed(db: &Postgres) -> Self {
        assert!(PAGE.contains(COLUMN));
        Self::open(db, statements_of(PAGE).try_into().unwrap())
    }

    /// Reads the balance, and returns the rest of the work, which commits the new balance together
    /// with a row in the ledger.
    fn begin_deposit(&self, fence: u64) -> impl Fn() {
        let rows = self.session.query(&bind(&self.read, &[(":id", &1), (":fence", &fence)]));

        move || {
            let Some(row) = rows.first() else { return };
            let balance = row.parse::<u32>().unwrap() + 1;
            let write = format!(
                "WITH written AS ({} RETURNING id) INSERT INTO ledger SELECT id FROM written",
                self.write
            );
            let write = bind(&write, &[(":id", &1), (":fence", &fence), (":balance", &balance)]);
            self.session.query(&write);
        }
    }

    fn balance_and_deposits(&self) -> [u32; 2] {
        ["SELECT balance FROM accounts", "SELECT COUNT(*) FROM ledger"]
            .map(|select| self.session.query(select)[0].parse().unwrap())
    }
}

/// When the write of a process that has lost the lock arrives, as its successor sees it.
#[derive(Clone, Copy, PartialEq)]
enum LateWrite {
    BeforeRead,
    InBetween,
    AfterWrite,
}

/// With this ttl, no renewal tells a holder that its lock is gone.
async fn locks(redis: &Node) -> SharedLock {
    SharedLock::new(&redis.connect().await).ttl(Duration::from_secs(3600)).unwrap()
}

/// Restarts Redis during three deposits. Each time, a second process gets the lock and deposits.
async fn deposit_through_three_restarts(account: &Account, redis: &mut Node) {
    for late_write in [LateWrite::BeforeRead, LateWrite::InBetween, LateWrite::AfterWrite] {
        let first_process = locks(redis).await;

        let first_work = async |fence| {
            let finish_first = account.begin_deposit(fence);
            let reach = |moment| {
                if moment == late_write {
                    finish_first();
                }
            };
            redis.restart();

            let second_work = async |fence| {
                reach(LateWrite::BeforeRead);
                let finish_second = account.begin_deposit(fence);
                reach(LateWrite::InBetween);
                finish_second();
                reach(LateWrite::AfterWrite);
            };
            let ran = locks(redis).await.try_run("account", second_work).await.unwrap();
            assert!(ran.is_some(), "Redis has kept the lock");
        };

        // The first process learns of its loss only if it has reconnected by the end of its work.
        _ = first_process.try_run("account", first_work).await;
    }
}

#[tokio::test]
async fn no_deposit_is_missing_after_three_restarts_of_redis_without_its_data() {
    let Some(db) = Postgres::start() else { return };
    let Some(mut redis) = Node::start("--appendonly no") else { return };

    let account = Account::as_printed(&db);
    deposit_through_three_restarts(&account, &mut redis).await;
    assert_eq!(account.balance_and_deposits(), [4, 4]);

    let control = Account::open(&db, CHECKS_ONLY_THE_WRITE.map(String::from));
    deposit_through_three_restarts(&control, &mut redis).await;
    assert_eq!(control.balance_and_deposits(), [4, 5]);
}

#[test]
fn no_deposit_is_missing_if_a_token_is_repeated_or_lost() {
    let Some(db) = Postgres::start() else { return };
    let account = Account::as_printed(&db);

    // Redis can repeat a token if it loses its data while its clock is behind.
    let finish_first = account.begin_deposit(1);
    let finish_second = account.begin_deposit(1);
    finish_first();
    finish_second();
    assert_eq!(account.balance_and_deposits(), [1, 1]);

    // A failover of the database loses the second token, so the first holder can still write.
    let finish_first = account.begin_deposit(2);
    let finish_second = account.begin_deposit(3);
    account.session.query("UPDATE accounts SET fence = 2");
    finish_first();
    finish_second();
    assert_eq!(account.balance_and_deposits(), [2, 2]);
}

#[test]
fn a_deposit_during_the_work_is_overwritten_unless_it_also_uses_the_statements() {
    let Some(db) = Postgres::start() else { return };

    let account = Account::as_printed(&db);
    let finish_first = account.begin_deposit(1);
    let finish_second = account.begin_deposit(2);
    finish_second();
    finish_first();
    assert_eq!(account.balance_and_deposits(), [1, 1]);

    let control = Account::as_printed(&db);
    let finish_first = control.begin_deposit(1);
    control.session.query("UPDATE accounts SET balance = balance + 1");
    control.session.query("INSERT INTO ledger VALUES (1)");
    finish_first();
    assert_eq!(control.balance_and_deposits(), [1, 2]);
}
