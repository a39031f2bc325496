//! Ordered write-behind with stores that fail a part of each batch.
//!
//! These stores call for opposite reactions. If rows fail by chance, a long pause only wastes time.
//! If they fail because of the load, only a long pause or a small retry lets the store recover.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use voussoir_cache::write_behind::{BatchError, Store, Write, WriteBehindBuilder};
use voussoir_core::internal::Random;

use crate::support::{Mode, SEC, tokio_clock};

const TICK: Duration = Duration::from_millis(10);
const ROWS_PER_SECOND: usize = 500;

/// Takes the time and the number of rows sent in the last second, and returns how many rows in 100
/// succeed.
type SuccessRate = fn(Duration, usize) -> usize;

struct Database {
    start: Instant,
    success_rate: SuccessRate,
    random: Mutex<Random>,
    /// When each row of the last second was sent.
    recent: Mutex<VecDeque<Instant>>,
}

impl Database {
    /// Counts the rows of a batch, and returns the number of rows sent in the last second.
    fn add_load(&self, rows: usize) -> usize {
        let mut recent = self.recent.lock();
        recent.retain(|time| time.elapsed() < SEC);
        recent.extend(vec![Instant::now(); rows]);
        recent.len()
    }
}

impl Store<usize, ()> for Database {
    type Error = &'static str;

    async fn write_batch(
        &self,
        writes: &[Write<usize, ()>],
    ) -> Result<(), BatchError<Self::Error>> {
        let percent = (self.success_rate)(self.start.elapsed(), self.add_load(writes.len()));
        sleep(TICK).await;

        let mut random = self.random.lock();
        let failed = (0..writes.len()).filter(|_| random.below(100) as usize >= percent);
        let errors: HashMap<_, _> = failed.map(|index| (index, "try again")).collect();
        if errors.is_empty() { Ok(()) } else { Err(BatchError::Some(errors)) }
    }

    fn is_permanent(_: &Self::Error) -> bool {
        false
    }
}

/// Puts rows for 100 s, and returns how many are still pending.
async fn backlog(options: WriteBehindBuilder<usize, ()>, success_rate: SuccessRate) -> usize {
    Random::seed_thread(1);
    let start = Instant::now();
    let random = Mutex::new(Random::seeded(1));
    let database = Database { start, success_rate, random, recent: Mutex::default() };
    let mut tasks = JoinSet::new();
    let queue = options.clock(tokio_clock()).build(database, |task| tasks.spawn(task)).unwrap();

    for key in 0..100 * ROWS_PER_SECOND {
        queue.put(key, ()).unwrap();
        sleep(SEC / ROWS_PER_SECOND as u32).await;
    }
    queue.stats().pending
}

#[tokio::test(start_paused = true)]
async fn a_low_max_backoff_helps_if_rows_fail_by_chance() {
    let fails_a_fifth = |_, _| 80;

    let by_default = backlog(Mode::Ordered.builder(), fails_a_fifth).await;
    assert!(by_default > 10 * ROWS_PER_SECOND, "{by_default}");

    let impatient = Mode::Ordered.builder().max_backoff(SEC / 10);
    let pending = backlog(impatient, fails_a_fifth).await;
    assert!(pending < ROWS_PER_SECOND, "{pending}");
}

/// A queue fails this test if it fills its retries with new rows, and resets its backoff whenever a
/// row succeeds.
#[tokio::test(start_paused = true)]
async fn an_ordered_queue_lets_an_overloaded_store_recover() {
    // After an outage of 10 s, the store takes 1,000 rows per second, but fewer if it gets more.
    let thrashes = |time, load: usize| {
        if time < 10 * SEC { 0 } else { 100 * 1_000_usize.pow(2) / load.pow(2) }
    };

    let pending = backlog(Mode::Ordered.builder(), thrashes).await;
    assert!(pending < ROWS_PER_SECOND, "{pending}");

    let impatient = Mode::Ordered.builder().max_backoff(SEC / 10);
    let pending = backlog(impatient, thrashes).await;
    assert!(pending < ROWS_PER_SECOND, "{pending}");
}
