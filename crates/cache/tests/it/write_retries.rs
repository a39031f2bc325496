//! A flush ends the backoff of an unordered queue's keys, but frequent flushes do not abolish it.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use test_support::{cases, sample};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use voussoir_cache::write_behind::{BatchError, Store, Write, WriteBehind};
use voussoir_core::internal::Random;

use crate::support::{Mode, SEC, build_with_task, tokio_clock};

const MS: Duration = Duration::from_millis(1);
const OUTAGE: Duration = Duration::from_mins(2);

type Queue = WriteBehind<u32, ()>;

#[derive(Clone, Default)]
struct Database(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    locked: Range<u32>,
    time_to_fail: Duration,
    names_rows: bool,
    failed_calls: u32,
    most_attempts: u32,
}

impl Store<u32, ()> for Database {
    type Error = &'static str;

    async fn write_batch(&self, writes: &[Write<u32, ()>]) -> Result<(), BatchError<Self::Error>> {
        sleep(MS).await;
        let locked = self.0.lock().locked.clone();
        let failed = (0..writes.len()).filter(|&index| locked.contains(&writes[index].key));
        let errors: HashMap<_, _> = failed.map(|index| (index, "locked")).collect();
        if errors.is_empty() {
            return Ok(());
        }

        let time_to_fail = self.0.lock().time_to_fail;
        sleep(time_to_fail).await;

        let mut state = self.0.lock();
        state.failed_calls += 1;
        state.most_attempts = state.most_attempts.max(writes[0].attempt);
        Err(if state.names_rows { BatchError::Some(errors) } else { "locked".into() })
    }

    fn is_permanent(_: &Self::Error) -> bool {
        false
    }
}

/// Returns a running queue in which the first `rows` keys are pending and locked.
fn start(seed: u64, rows: u32) -> (Queue, Database, JoinSet<()>) {
    Random::seed_thread(seed);
    let database = Database::default();
    database.0.lock().locked = 0..rows;
    database.0.lock().names_rows = seed % 2 == 1;

    let options = Mode::Unordered.builder().clock(tokio_clock());
    let (queue, task) = build_with_task(options, database.clone());
    (0..rows).for_each(|key| queue.put(key, ()).unwrap());
    (queue, database, JoinSet::from_iter([task]))
}

/// Lets the outage pass. Every 50 ms, a request may write a healthy row, and may flush.
async fn serve(queue: &Queue, writes: bool, flushes: bool) {
    let start = Instant::now();
    for key in (1_000_000..u32::MAX).take_while(|_| start.elapsed() < OUTAGE) {
        if writes {
            queue.put(key, ()).unwrap();
        }
        if flushes {
            _ = queue.flush_within(MS).await;
        }
        sleep(50 * MS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_flush_after_an_outage_leaves_no_rows() {
    for seed in 0..cases(4, 200) {
        for (rows, closes) in [(1, false), (12, false), (300, false), (12, true), (300, true)] {
            let (queue, database, _task) = start(seed, rows);
            sleep(OUTAGE).await;
            database.0.lock().locked = 0..0;

            // The next probe is up to 1 s away.
            let time = 2 * SEC;
            let last =
                if closes { queue.close(time).await } else { queue.flush_within(time).await };
            assert!(last.is_ok(), "seed {seed}, {rows} rows: {last:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn earlier_flushes_do_not_use_up_the_last_one() {
    for seed in 0..cases(4, 200) {
        for (rows, writes) in [(1, false), (12, false), (300, true)] {
            let (queue, database, _task) = start(seed, rows);
            serve(&queue, writes, true).await;
            database.0.lock().locked = 0..0;

            let last = queue.flush_within(4 * SEC).await;
            assert!(last.is_ok(), "seed {seed}, {rows} rows: {last:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn close_does_not_wait_for_the_pause_between_flushes() {
    for seed in 0..cases(4, 200) {
        let (queue, database, _task) = start(seed, 40);
        serve(&queue, true, true).await;
        database.0.lock().locked = 0..0;
        assert!(queue.close(200 * MS).await.is_ok(), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_flush_also_retries_a_call_that_was_about_to_fail() {
    let (queue, database, _task) = start(0, 1);
    sleep(OUTAGE).await;
    database.0.lock().time_to_fail = 500 * MS;

    // This flush starts a call that fails only after the store is back, and the last flush begins.
    queue.flush_within(100 * MS).await.unwrap_err();
    database.0.lock().locked = 0..0;
    queue.flush_within(3 * SEC).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn rows_that_stay_locked_do_not_hold_up_the_last_flush() {
    for seed in 0..cases(4, 200) {
        let (queue, database, _task) = start(seed, 40);
        serve(&queue, true, false).await;
        database.0.lock().locked = 0..10;
        assert_eq!(queue.flush_within(SEC).await.unwrap_err().pending, 10, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_flush_or_close_retries_a_row_only_once() {
    for closes in [false, true] {
        let (queue, database, _task) = start(0, 1);
        sleep(OUTAGE).await;

        let before = database.0.lock().failed_calls;
        _ = if closes { queue.close(4 * SEC).await } else { queue.flush_within(4 * SEC).await };
        assert_eq!(database.0.lock().failed_calls, before + 1);
    }
}

/// The store comes back just after the early retry, so the row depends on its usual one.
#[tokio::test(start_paused = true)]
async fn a_failed_early_retry_does_not_delay_the_usual_one() {
    for seed in 0..cases(10, 200) {
        let mut waits = Vec::new();
        for flushes in [false, true] {
            let (queue, database, _task) = start(seed, 1);
            sleep(OUTAGE).await;

            let start = Instant::now();
            if flushes {
                queue.flush_within(10 * MS).await.unwrap_err();
            }
            sleep_until(start + 10 * MS).await;
            database.0.lock().locked = 0..0;

            while queue.stats().pending > 0 {
                sleep(100 * MS).await;
            }
            waits.push(start.elapsed());
        }

        // During an outage, the queue's calls are up to 1 s apart.
        assert!(waits[1] <= waits[0] + SEC, "seed {seed}: {waits:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_flush_in_each_request_adds_few_calls_to_an_outage() {
    let scenes = [
        (0, 12, true),
        (0, 1, false),
        (0, 1, true),
        (0, 12, false),
        (0, 300, true),
        (1, 300, true),
    ];
    for (seed, rows, writes) in sample(scenes) {
        let mut calls = Vec::new();
        for flushes in [false, true] {
            let (queue, database, _task) = start(seed, rows);
            serve(&queue, writes, flushes).await;

            let State { failed_calls, most_attempts, .. } = *database.0.lock();
            // In 120 s, a row has about 25 usual attempts, and at most 61 early ones.
            assert!(most_attempts < 90, "{rows} rows: {most_attempts} attempts");
            calls.push(failed_calls);
        }

        // Allow one more call every 2 s, a first burst, and some jitter.
        println!("{rows} rows, healthy writes {writes}: {calls:?}");
        assert!(calls[1] <= calls[0] + calls[0] / 10 + 60 + 16, "{rows} rows: {calls:?}");
    }
}
