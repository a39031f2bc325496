//! Tests the transaction in the guide's chapter "Make a payment endpoint safe to retry" with
//! overlapping attempts.

use super::session::{Session, bind, has_error};
use super::{Postgres, statements_of};

const CENTS: i64 = 500;

/// A deliberately wrong transaction, which the tests must catch. It first looks the idempotency key
/// up, and stores the key only after the debit.
const LOOKS_THE_KEY_UP: [&str; 5] = [
    "BEGIN",
    "UPDATE accounts SET balance = balance - :cents
     WHERE id = :account AND NOT EXISTS (SELECT FROM payments WHERE key = :key)",
    "INSERT INTO payments VALUES (:account, :key, :cents, 'paid') ON CONFLICT DO NOTHING",
    "SELECT 'paid'",
    "COMMIT",
];

/// One way in which two attempts overlap.
#[derive(Clone, Copy, Debug)]
struct Scene {
    balance: i64,
    /// An amount that is deposited between the starts of the two attempts.
    deposit: i64,
    /// How many statements the first attempt sends before it pauses, and how many the second
    /// attempt then sends before the first resumes.
    head_starts: [usize; 2],
    first_dies: bool,
}

/// The answers that the client got in one `Scene`, and how much the client was charged.
#[derive(Debug)]
struct Outcome {
    answers: Vec<String>,
    charged: i64,
}

struct Bank {
    transaction: Vec<String>,
    attempts: [Session; 2],
    depositor: Session,
    observer: Session,
}

impl Bank {
    fn open(db: &Postgres) -> Self {
        let statements = statements_of(include_str!("../../../src/guide/payments.md"));
        let (tables, transaction): (Vec<_>, _) =
            statements.into_iter().partition(|statement| statement.starts_with("CREATE"));
        db.query(&tables.join(";"));

        Self {
            transaction,
            attempts: [Session::open(db), Session::open(db)],
            depositor: Session::open(db),
            observer: Session::open(db),
        }
    }

    fn statements(&self, account: &str, key: &str, cents: i64) -> Vec<String> {
        let bound = |statement: &String| {
            bind(statement, &[(":account", &account), (":key", &key), (":cents", &cents)])
        };
        self.transaction.iter().map(bound).collect()
    }

    /// Runs an attempt that overlaps with no other, and returns its answer.
    fn pay(&self, account: &str, key: &str, cents: i64) -> String {
        self.observer.query(&self.statements(account, key, cents).join(";")).remove(0)
    }

    fn balance(&self, account: &str) -> i64 {
        let select = format!("SELECT balance FROM accounts WHERE id = '{account}'");
        self.observer.query(&select)[0].parse().unwrap()
    }

    /// Sends statements in a session, and waits until they have run or are blocked by another
    /// session's lock.
    fn advance(&self, session: &Session, statements: &[String]) {
        session.send(&statements.join(";"));
        session.wait_until_idle_or_blocked(&self.observer);
    }

    /// Runs two overlapping attempts, and a third attempt after both have ended.
    fn play(&self, scene: Scene) -> Outcome {
        let Scene { balance, deposit, head_starts, first_dies } = scene;
        self.observer.query("DELETE FROM payments; DELETE FROM accounts");
        self.observer.query(&format!("INSERT INTO accounts VALUES ('ada', {balance})"));

        let [first, second] = &self.attempts;
        let statements = self.statements("ada", "k", CENTS);
        let (first_start, first_rest) = statements.split_at(head_starts[0]);
        let (second_start, second_rest) = statements.split_at(head_starts[1]);

        self.advance(first, first_start);
        if deposit > 0 {
            let update = format!("UPDATE accounts SET balance = balance + {deposit}");
            self.advance(&self.depositor, &[update]);
        }
        self.advance(second, second_start);
        if first_dies {
            first.query("ROLLBACK");
        } else {
            self.advance(first, first_rest);
        }
        self.advance(second, second_rest);
        assert!(!has_error(&self.depositor.output()));

        // Ignore attempts that ended with an SQL error. A handler would answer those with status
        // 503, which does not tell the client whether the payment was made.
        let outputs = self.attempts.iter().map(Session::output);
        let mut answers: Vec<_> = outputs.filter(|output| !has_error(output)).flatten().collect();
        answers.push(self.pay("ada", "k", CENTS));

        Outcome { answers, charged: balance + deposit - self.balance("ada") }
    }

    fn scenes(&self) -> Vec<Scene> {
        let length = self.transaction.len();
        let mut scenes = Vec::new();

        for (balance, deposit) in [(0, CENTS), (0, 0), (CENTS, 0), (10 * CENTS, 0)] {
            // Start at 2, because the first statement is `BEGIN`, which does nothing by itself.
            for first in 2..length {
                for second in 2..=length {
                    for first_dies in [false, true] {
                        let head_starts = [first, second];
                        scenes.push(Scene { balance, deposit, head_starts, first_dies });
                    }
                }
            }
        }
        scenes
    }

    fn has_outcome(&self, is_wanted: impl Fn(Outcome) -> bool) -> bool {
        self.scenes().into_iter().any(|scene| is_wanted(self.play(scene)))
    }

    fn set_isolation(&self, level: &str) {
        for session in &self.attempts {
            session.query(&format!("SET default_transaction_isolation = '{level}'"));
        }
    }
}

#[test]
fn overlapping_attempts_never_charge_twice_or_charge_a_declined_client() {
    let Some(db) = Postgres::start() else { return };
    let mut bank = Bank::open(&db);

    for level in ["serializable", "repeatable read", "read committed"] {
        bank.set_isolation(level);

        for scene in bank.scenes() {
            let outcome = bank.play(scene);
            let truth = match outcome.charged {
                CENTS if scene.balance + scene.deposit >= CENTS => "paid",
                0 if scene.balance < CENTS => "declined",
                _ => panic!("{level}, {scene:?}: {outcome:?}"),
            };
            let is_truthful = outcome.answers.iter().all(|answer| answer == truth);
            assert!(is_truthful, "{level}, {scene:?}: {outcome:?}");
        }
    }

    // Check that these scenarios can detect mistakes, using two deliberately wrong transactions.
    // The first keeps no row for a declined payment, so a declined client can be charged later.
    let commit = bank.transaction.len() - 1;
    bank.transaction.insert(commit, "DELETE FROM payments WHERE outcome = 'declined'".into());
    assert!(bank.has_outcome(|it| it.charged == CENTS && it.answers[0] == "declined"));

    bank.transaction = LOOKS_THE_KEY_UP.map(String::from).into();
    assert!(bank.has_outcome(|it| it.charged == 2 * CENTS));
}

#[test]
fn an_idempotency_key_is_per_account_and_cannot_be_reused_with_another_amount() {
    let Some(db) = Postgres::start() else { return };
    let bank = Bank::open(&db);
    db.query("INSERT INTO accounts VALUES ('ada', 1000), ('bob', 1000)");

    assert_eq!(bank.pay("ada", "k", 500), "paid");
    assert_eq!(bank.pay("ada", "k", 300), "different amount");
    assert_eq!(bank.pay("bob", "k", 300), "paid");
    assert_eq!(bank.pay("ada", "other", 600), "declined");
    assert_eq!(bank.pay("ada", "k", 500), "paid");

    // A negative amount must be rejected, because it would add to the balance.
    bank.observer.send(&bank.statements("ada", "negative", -100).join(";"));
    assert!(has_error(&bank.observer.output()));

    assert_eq!([bank.balance("ada"), bank.balance("bob")], [500, 700]);
}

#[test]
fn a_payment_needs_one_transaction_and_must_answer_only_after_the_commit() {
    let Some(db) = Postgres::start() else { return };
    let bank = Bank::open(&db);
    db.query("INSERT INTO accounts VALUES ('ada', 1000)");
    let run_and_die = |statements: &[String]| Session::open(&db).query(&statements.join(";"));

    // A handler that answered before its commit would confirm a payment that is never made.
    let statements = bank.statements("ada", "early", 500);
    let (_commit, before_commit) = statements.split_last().unwrap();
    assert_eq!(run_and_die(before_commit), ["paid"]);
    assert_eq!(bank.balance("ada"), 1000);

    // The transaction was rolled back, so the key can still be used for any amount.
    assert_eq!(bank.pay("ada", "early", 300), "paid");
    assert_eq!(bank.balance("ada"), 700);

    // Simulate a handler that dies after its `INSERT`, without having sent `BEGIN`. The inserted
    // row survives, so a retry with another amount is refused, but the account is still charged.
    let only_insert = &bank.statements("ada", "split", 500)[1..2];
    run_and_die(only_insert);
    assert_eq!(bank.pay("ada", "split", 300), "different amount");
    assert_eq!(bank.balance("ada"), 400);
}
