use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use common::Store;
use common::jobs::{self, Failed, Job, Jobs, Key, Work};
use parking_lot::Mutex;
use testing::{Data, until};
use tokio::sync::mpsc;

use crate::store::open;

#[tokio::test(flavor = "multi_thread")]
async fn a_job_runs_until_it_succeeds_and_then_never_again() {
    let data = Data::new();
    let jobs = Jobs::new(open(&data, &[jobs::SCHEMA]).await);
    let store = open(&data, &[jobs::SCHEMA]).await;
    let ran = Arc::new(Mutex::new(HashMap::<u32, u32>::new()));
    // Two processes would work in the same way.
    for jobs in [jobs.clone(), Jobs::new(store.clone())] {
        let ran = Arc::clone(&ran);
        tokio::spawn(async move {
            let run = async |number: u32| {
                *ran.lock().entry(number).or_default() += 1;
                // Number 7 fails at first.
                if number == 7 && ran.lock()[&7] == 1 { Err("not yet") } else { Ok(()) }
            };
            jobs.run("numbers", run).await;
        });
    }
    for number in 0..50_u32 {
        store
            .write(move |connection| {
                Box::pin(async move { jobs::add(connection, "numbers", &number).await })
            })
            .await
            .unwrap();
    }
    jobs.wake();
    until("all jobs are done", async || {
        let left = sqlx::query("select id from jobs").fetch_optional(store.pool()).await.unwrap();
        left.is_none()
    })
    .await;
    for (number, times) in &*ran.lock() {
        assert_eq!(*times, if *number == 7 { 2 } else { 1 }, "number {number}");
    }
    assert_eq!(ran.lock().len(), 50);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_always_fails_becomes_a_dead_letter_that_can_be_replayed() {
    let data = Data::new();
    let store = open(&data, &[jobs::SCHEMA]).await;
    let jobs = Jobs::new(store.clone());
    // The last of five attempts is next.
    store
        .write(|connection| {
            Box::pin(async {
                jobs::add(connection, "mail", &"ada@example.com").await?;
                sqlx::query("update jobs set attempts = 4").execute(connection).await
            })
        })
        .await
        .unwrap();
    let works = Arc::new(Mutex::new(false));
    let (worker, fixed) = (jobs.clone(), Arc::clone(&works));
    tokio::spawn(async move {
        let run = async |_: String| if *fixed.lock() { Ok(()) } else { Err("mailbox full") };
        worker.run("mail", run).await;
    });
    until("the job is dead", async || !jobs.dead().await.unwrap().is_empty()).await;
    let dead = jobs.dead().await.unwrap().remove(0);
    assert_eq!((dead.error.as_str(), dead.attempts), ("mailbox full", 5));
    assert_eq!(dead.payload, "\"ada@example.com\"");
    *works.lock() = true;
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(jobs.dead().await.unwrap().len(), 1, "a dead job does not run by itself");
    assert!(jobs.replay(dead.id.clone()).await.unwrap());
    until("the job is done", async || {
        let left = sqlx::query("select id from jobs").fetch_optional(store.pool()).await.unwrap();
        left.is_none()
    })
    .await;
    assert!(!jobs.replay(dead.id).await.unwrap());
}

#[tokio::test]
async fn a_key_belongs_to_its_account_and_keeps_the_first_result() {
    let data = Data::new();
    let store = open(&data, &[jobs::SCHEMA]).await;
    let used = async |account: &'static str, key: &'static str, result: &'static str| {
        let write = store
            .write(move |connection| Box::pin(jobs::first_time(connection, account, key, result)));
        write.await.unwrap()
    };
    assert_eq!(used("ada", "7", "first").await, Key::New);
    assert_eq!(used("ada", "7", "second").await, Key::Used("first".to_owned()));
    assert_eq!(used("bob", "7", "third").await, Key::New);
    // A write that fails does not use the key up.
    let failed = store.write(|connection| {
        Box::pin(async {
            assert_eq!(jobs::first_time(connection, "ada", "8", "").await?, Key::New);
            Err::<(), _>(sqlx::Error::RowNotFound)
        })
    });
    failed.await.unwrap_err();
    assert_eq!(used("ada", "8", "").await, Key::New);
}

async fn with_job(data: &Data, due: i64) -> Store {
    let store = open(data, &[jobs::SCHEMA]).await;
    store
        .write(move |connection| Box::pin(jobs::add_at(connection, "work", &7, due)))
        .await
        .unwrap();
    store
}

/// Starts a worker whose attempts never end. Returns each payload and attempt.
fn hang(
    store: &Store,
    queue: &'static str,
    work: Work,
) -> impl AsyncFnMut() -> (serde_json::Value, Job) {
    let (jobs, (sender, mut attempts)) = (Jobs::new(store.clone()), mpsc::unbounded_channel());
    let run = move |payload, job| {
        drop(sender.send((payload, job)));
        std::future::pending::<Result<(), String>>()
    };
    tokio::spawn(async move { jobs.run_with(queue, work, run).await });
    async move || {
        tokio::time::timeout(Duration::from_secs(20), attempts.recv()).await.unwrap().unwrap()
    }
}

#[tokio::test]
async fn a_job_waits_until_it_is_due_also_after_the_clock_went_back() {
    let (data, due) = (Data::new(), common::time::now() + 2500);
    let store = with_job(&data, due).await;
    let a_year_ahead =
        "update jobs set due = due + 31536000000, scheduled = scheduled + 31536000000";
    store.execute(sqlx::query(a_year_ahead)).await.unwrap();
    hang(&store, "work", Work::default())().await;
    assert!(common::time::now() >= due);
}

#[tokio::test]
async fn a_long_attempt_renews_its_lease() {
    let data = Data::new();
    let store = with_job(&data, 0).await;
    hang(&store, "work", Work { workers: 1, lease: Duration::from_millis(300), ..Work::default() })().await;
    let due = async || -> i64 {
        sqlx::query_scalar("select due from jobs").fetch_one(store.pool()).await.unwrap()
    };
    let first = due().await;
    until("the lease is renewed", async || due().await > first + 600).await;
}

#[tokio::test]
async fn a_last_attempt_that_hangs_is_reported_and_old_attempts_cannot_finish() {
    let data = Data::new();
    let store = with_job(&data, 0).await;
    let timeout = Duration::from_millis(20);
    let work = Work { attempts: 2, timeout, when_dead: Some("undo"), ..Work::default() };
    let mut next = hang(&store, "work", work);
    let (first, second) = (next().await.1, next().await.1);
    assert_eq!((first.attempt, first.is_last, second.attempt, second.is_last), (1, false, 2, true));
    let (failed, undo) = hang(&store, "undo", Work::default())().await;
    let expected = Failed { payload: 7, error: "the attempt took too long".to_owned() };
    assert_eq!(serde_json::from_value::<Failed<u8>>(failed).unwrap(), expected);
    for (job, finishes) in [(first, false), (undo.clone(), true), (undo, false)] {
        let write = store.write(|connection| Box::pin(async move { job.finish(connection).await }));
        assert_eq!(write.await.is_ok(), finishes);
    }
}
