//! Write-behind in front of a database that has outages, rejects rows, loses responses, and hangs.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::future::pending;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use voussoir_cache::write_behind::{BatchError, Store, Write, WriteBehind, WriteBehindBuilder};
use voussoir_cache::{CacheEvent, Clock};
use voussoir_core::Nanos;
use voussoir_core::internal::Random;

use crate::support::{SEC, is_long};

const MS: Duration = Duration::from_millis(1);

/// The database rejects values from this one on. No sum of good values reaches it.
const BAD: u64 = 1 << 40;

type Change = (u32, Option<u64>);
type Queue = WriteBehind<u32, u64>;

#[derive(Clone, Default)]
struct Database(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    rows: HashMap<u32, u64>,
    outages: Vec<(Range<Instant>, Fault)>,
    /// The share of calls that fail by chance.
    flakiness: f64,
    /// Whether values are increments.
    adds: bool,
    /// Whether a batch names its bad rows and writes the others, instead of failing as a whole.
    names_bad_rows: bool,
    /// A row with a good value whose batches fail or hang at these times.
    locks: Vec<(u32, Range<Instant>, Fault)>,
    limit: Option<Limit>,
    /// The time from which the token bucket is full.
    refilled: Option<Instant>,
    applied: HashSet<u64>,
    calls: u32,
    random: Option<Random>,
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Refuses,
    Hangs,
    LosesAnswers,
}

/// A reason to reject calls that has nothing to do with their rows.
#[derive(Clone, Copy, Debug)]
enum Limit {
    TokenBucket { period: Duration, burst: u32 },
    AcceptsOneIn(u32),
    RefusesOneIn(u32),
    BatchSize(usize),
}

impl Limit {
    fn random(random: &mut Random) -> Self {
        match random.below(6) {
            0 => Self::AcceptsOneIn(2 + random.below(4)),
            1 => Self::RefusesOneIn(2 + random.below(4)),
            2 => Self::BatchSize(1 << random.below(4)),
            _ => {
                let period = MS * [4, 20, 100, 1000, 3000][random.below(5) as usize];
                Self::TokenBucket { period, burst: 1 + random.below(3) }
            }
        }
    }
}

impl Database {
    fn is_down_for(&self, time: Duration) {
        let now = Instant::now();
        self.0.lock().outages.push((now..now + time, Fault::Refuses));
    }
}

impl State {
    fn is_over_limit(&mut self, size: usize) -> bool {
        match self.limit {
            None => false,
            Some(Limit::AcceptsOneIn(calls)) => !self.calls.is_multiple_of(calls),
            Some(Limit::RefusesOneIn(calls)) => self.calls.is_multiple_of(calls),
            Some(Limit::BatchSize(largest)) => size > largest,
            Some(Limit::TokenBucket { period, burst }) => {
                let now = Instant::now();
                let refilled = self.refilled.unwrap_or(now).max(now) + period;
                let is_empty = refilled > now + period * burst;
                if !is_empty {
                    self.refilled = Some(refilled);
                }
                is_empty
            }
        }
    }

    fn fault(&mut self, writes: &[Write<u32, u64>]) -> Option<Fault> {
        self.calls += 1;
        if self.is_over_limit(writes.len()) {
            return Some(Fault::Refuses);
        }

        for (key, time, fault) in &self.locks {
            if time.contains(&Instant::now()) && writes.iter().any(|write| write.key == *key) {
                return Some(*fault);
            }
        }

        if self.random.as_mut().is_some_and(|random| random.fraction() < self.flakiness) {
            return Some(Fault::Refuses);
        }
        let outage = self.outages.iter().find(|(time, _)| time.contains(&Instant::now()));
        outage.map(|&(_, fault)| fault)
    }

    fn apply(&mut self, writes: &[Write<u32, u64>]) -> Result<(), BatchError<&'static str>> {
        let is_bad = |write: &Write<u32, u64>| write.value >= Some(BAD);
        if !self.names_bad_rows && writes.iter().any(is_bad) {
            return Err("bad row".into());
        }

        let mut errors = HashMap::new();
        for (index, write) in writes.iter().enumerate() {
            match write.value {
                _ if is_bad(write) => _ = errors.insert(index, "bad row"),
                _ if !self.applied.insert(write.id) => {}
                Some(value) if self.adds => *self.rows.entry(write.key).or_default() += value,
                Some(value) => _ = self.rows.insert(write.key, value),
                None => _ = self.rows.remove(&write.key),
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(BatchError::Some(errors)) }
    }
}

impl Store<u32, u64> for Database {
    type Error = &'static str;

    async fn write_batch(&self, writes: &[Write<u32, u64>]) -> Result<(), BatchError<Self::Error>> {
        sleep(MS).await;
        let fault = self.0.lock().fault(writes);
        let result = match fault {
            Some(Fault::Refuses) => return Err("down".into()),
            Some(Fault::Hangs) => pending().await,
            _ => self.0.lock().apply(writes),
        };

        // A future that is dropped here has written its batch.
        sleep(MS).await;
        if fault.is_some() { Err("connection lost".into()) } else { result }
    }
}

/// The default options, in paused time even without the feature `tokio`.
fn builder() -> WriteBehindBuilder<u32, u64> {
    let start = Instant::now();
    Queue::builder().clock(Clock::new(move || Nanos::from_duration(start.elapsed()), sleep))
}

fn start(builder: WriteBehindBuilder<u32, u64>) -> (Queue, Database) {
    Random::seed_thread(1);
    let database = Database::default();
    let queue = builder.build(database.clone()).unwrap();
    tokio::spawn(queue.run());
    (queue, database)
}

/// Writes each key with the value that `value` returns, 1,000 per second.
async fn write(queue: &Queue, keys: Range<u32>, value: impl Fn(u32) -> u64) {
    for key in keys {
        queue.put(key, value(key)).unwrap();
        if key % 10 == 9 {
            sleep(10 * MS).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_30_seconds_loses_none_of_30_000_writes() {
    let (queue, database) = start(builder());
    database.is_down_for(30 * SEC);
    write(&queue, 0..30_000, u64::from).await;
    let probes = database.0.lock().calls;

    let end = Instant::now();
    queue.flush().await.unwrap();
    println!("{probes} calls in the outage, written {:?} after it", end.elapsed());
    assert_eq!(database.0.lock().rows.len(), 30_000);
    assert!(probes < 100 && end.elapsed() < 2 * SEC);
}

#[tokio::test(start_paused = true)]
async fn bad_rows_take_no_good_ones_with_them_and_do_not_pile_up() {
    // With 50 bad rows per second, the search needs more calls than this database can answer, so it lags.
    for (one_in, lag) in [(1000, SEC), (20, 15 * SEC)] {
        let (queue, database) = start(builder());
        let value = |key| if key % one_in == 0 { BAD } else { 1 };
        write(&queue, 0..10_000, value).await;

        sleep(lag).await;
        let bad = 10_000 / one_in as usize;
        assert_eq!(database.0.lock().rows.len(), 10_000 - bad, "one in {one_in}");

        for key in 10_000..10_600 {
            queue.put(key, 1).unwrap();
            sleep(100 * MS).await;
        }
        let error = queue.flush().await.unwrap_err();
        assert_eq!((error.pending, error.writes.len()), (0, bad), "one in {one_in}");
        assert!(queue.flush().await.is_ok(), "a write is reported once");
    }
}

#[tokio::test(start_paused = true)]
async fn a_bad_row_is_given_up_once_later_writes_succeed() {
    for bad in 0..55 {
        let (queue, database) = start(builder());
        (0..55).for_each(|key| queue.put(key, if key == bad { BAD } else { 1 }).unwrap());

        // So far, an outage may have begun after the last good row.
        let error = queue.flush().await.unwrap_err();
        assert_eq!((error.pending, database.0.lock().rows.len()), (1, 54), "{bad}");

        for key in 100..108 {
            queue.put(key, 1).unwrap();
            sleep(SEC).await;
        }
        let error = queue.flush().await.unwrap_err();
        assert_eq!((error.pending, error.abandoned), (0, 1), "{bad}");
        let write = &error.writes[0];
        assert_eq!(
            (write.key, write.value, &*write.error.to_string()),
            (bad, Some(BAD), "bad row")
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_flush_reports_a_bad_row_that_has_too_few_witnesses() {
    for bad in 0..2 {
        let (queue, _) = start(builder());
        (0..2).for_each(|key| queue.put(key, if key == bad { BAD } else { 1 }).unwrap());

        let error = queue.flush().await.unwrap_err();
        assert_eq!((error.pending, error.abandoned), (1, 0));
        assert_eq!(
            format!("{:#}", anyhow::Error::from(error)),
            "flush incomplete: 0 changes abandoned, 1 still pending: bad row"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_flush_tries_again_a_good_write_that_failed_right_after_a_success() {
    let (queue, database) = start(builder());
    queue.put(1, 1).unwrap();
    queue.flush().await.unwrap();

    database.is_down_for(100 * SEC);
    queue.put(2, 1).unwrap();
    assert_eq!(queue.flush_within(100 * SEC).await.unwrap_err().pending, 1);
    queue.flush().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_outage_does_not_give_up_a_write_that_failed_briefly_before_it() {
    for new_writes in 0..2 {
        let (queue, database) = start(builder());
        let now = Instant::now();
        database.0.lock().locks.push((0, now..now + 4 * SEC, Fault::Refuses));
        for key in 0..20 {
            queue.put(key, 1).unwrap();
            sleep(150 * MS).await;
        }

        database.is_down_for(300 * SEC);
        write(&queue, 20..20 + new_writes, |_| 1).await;

        queue.flush_within(330 * SEC).await.unwrap();
        assert_eq!(database.0.lock().rows.len(), 20 + new_writes as usize);
    }
}

#[tokio::test(start_paused = true)]
async fn a_throttled_store_loses_nothing() {
    for seed in 0..if is_long() { 1000 } else { 40 } {
        let (queue, database) = start(builder());
        let mut random = Random::seeded(seed);
        let limit = Limit::random(&mut random);
        database.0.lock().limit = Some(limit);

        let gap = MS * [10, 100, 500, 1000][random.below(4) as usize];
        for key in 0..200 {
            queue.put(key, 1).unwrap();
            sleep(gap).await;
        }
        let result = queue.flush_within(3600 * SEC).await;
        assert!(result.is_ok(), "seed {seed}, {limit:?}, {gap:?}: {result:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn good_writes_pass_rows_that_hang() {
    for rows in [1, 20] {
        let (queue, database) = start(builder().capacity(4000));
        let now = Instant::now();
        let locks = (0..rows).map(|key| (key, now..now + 3600 * SEC, Fault::Hangs));
        database.0.lock().locks.extend(locks);

        for key in 0..30_000 {
            queue.put(key, 1).unwrap();
            if key % 20 == 19 {
                sleep(100 * MS).await;
            }
        }
        sleep(10 * SEC).await;
        assert!(queue.stats().pending <= 40, "{:?}", queue.stats());
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_queue_makes_writers_wait_and_a_flush_ends_at_its_deadline() {
    let (queue, database) = start(builder().capacity(200));
    database.is_down_for(600 * SEC);
    let producer = queue.clone();
    let producer = tokio::spawn(async move {
        for key in 0..1000 {
            producer.put_async(key, 1).await;
        }
    });

    sleep(SEC).await;
    let began = Instant::now();
    let error = queue.flush_within(50 * SEC).await.unwrap_err();
    assert_eq!((error.pending, error.abandoned, began.elapsed()), (200, 0, 50 * SEC));
    assert!(queue.put(5000, 1).is_err());

    sleep(480 * SEC).await;
    assert_eq!(queue.stats().pending, 208, "one more key per minute tests the store");

    producer.await.unwrap();
    queue.flush().await.unwrap();
    assert_eq!((database.0.lock().rows.len(), queue.stats().rejected), (1000, 1));
}

#[tokio::test(start_paused = true)]
async fn bad_rows_that_fill_the_queue_do_not_block_it() {
    let large = if is_long() { 65_536 } else { 1024 };
    for (capacity, bad_minutes) in [(4, 0), (4, 30), (large, 5)] {
        let (queue, database) = start(builder().batch_size(capacity.min(128)).capacity(capacity));
        let mut keys = 0..;
        for _ in 0..=bad_minutes {
            while queue.put(keys.next().unwrap(), BAD).is_ok() {}
            sleep(60 * SEC).await;
        }
        let bad = queue.stats().accepted;

        let began = Instant::now();
        let mut refused_until = Duration::ZERO;
        while queue.stats().abandoned < bad {
            assert!(began.elapsed() < 300 * SEC + 100 * MS * bad as u32, "{:?}", queue.stats());
            if queue.put(keys.next().unwrap(), 1).is_err() {
                refused_until = began.elapsed();
            }
            sleep(100 * MS).await;
        }
        println!("{bad} bad: refused for {refused_until:?}, gone after {:?}", began.elapsed());
        assert!(refused_until < 90 * SEC);

        assert_eq!(queue.flush().await.unwrap_err().abandoned, bad);
        assert_eq!(database.0.lock().rows.len() as u64, queue.stats().accepted - bad);
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_fails_at_random_loses_nothing() {
    for (seed, flakiness) in [(1, 0.3), (2, 0.5), (3, 0.7), (4, 0.9)] {
        let (queue, database) = start(builder());
        database.0.lock().flakiness = flakiness;
        database.0.lock().random = Some(Random::seeded(seed));
        for key in 0..2000 {
            queue.put(key, 1).unwrap();
            sleep(100 * MS).await;
        }

        database.0.lock().flakiness = 0.0;
        sleep(11 * SEC).await;
        assert_eq!(database.0.lock().rows.len(), 2000, "{flakiness}: {:?}", queue.stats());
    }
}

#[tokio::test(start_paused = true)]
async fn reads_merge_pending_increments_into_the_stored_value() {
    let queue = builder().merge(|sum, more| *sum += more).build(Database::default()).unwrap();
    let get = || queue.get(&1, async || Ok::<_, ()>(Some(100)));

    queue.put(1, 2).and(queue.put(1, 3)).unwrap();
    assert_eq!(get().await, Ok(Some(105)));
    queue.delete(1).unwrap();
    assert_eq!(get().await, Ok(None));
    queue.put(1, 4).unwrap();
    assert_eq!(get().await, Ok(Some(4)));
}

#[tokio::test(start_paused = true)]
async fn a_store_that_fails_every_retry_gets_one_or_two_calls_per_second() {
    let (queue, database) = start(builder());
    database.0.lock().names_bad_rows = true;
    (0..60).for_each(|key| queue.put(key, if key == 0 { 1 } else { BAD }).unwrap());

    sleep(30 * SEC).await;
    database.0.lock().calls = 0;
    sleep(30 * SEC).await;

    let calls = database.0.lock().calls;
    assert!((29..=61).contains(&calls), "{calls}");
}

#[tokio::test(start_paused = true)]
async fn retries_of_bad_rows_do_not_pause_a_store_that_accepts_new_writes() {
    let (queue, database) = start(builder().interval(Duration::ZERO));
    database.0.lock().names_bad_rows = true;
    (0..50).for_each(|key| queue.put(key, BAD).unwrap());

    for key in 50..56 {
        queue.put(key, 1).unwrap();
        sleep(20 * MS).await;
        assert!(database.0.lock().rows.contains_key(&key), "{key}");
        sleep(480 * MS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_that_keeps_changing_keeps_its_backoff() {
    let (queue, database) = start(builder());
    database.is_down_for(60 * SEC);
    for value in 0..600 {
        queue.put(1, value).unwrap();
        sleep(100 * MS).await;
    }

    // Eight waits take at least 6 s in total, and each later one at least 5 s.
    let calls = database.0.lock().calls;
    assert!(calls <= 20, "{calls}");
}

#[tokio::test(start_paused = true)]
async fn an_outage_uses_up_no_attempts() {
    let (queue, database) = start(builder().max_attempts(1));
    for key in 0..2 {
        database.is_down_for(30 * SEC);
        queue.put(key, 1).unwrap();
        queue.flush().await.unwrap();
        sleep(SEC).await;
    }
}

#[tokio::test(start_paused = true)]
async fn attempts_count_once_the_store_has_accepted_another_write() {
    for (values, failures) in [([1, BAD], 3), ([BAD, 1], 1 + 3)] {
        let options = builder().interval(Duration::ZERO).backoff(SEC).max_attempts(3);
        let (queue, _) = start(options);
        for (key, value) in (0..).zip(values) {
            queue.put(key, value).unwrap();
            sleep(10 * MS).await;
        }

        let error = timeout(60 * SEC, queue.flush()).await.unwrap().unwrap_err();
        assert_eq!((error.pending, queue.stats().failures), (1, failures), "{values:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_good_row_in_their_batch_is_enough_for_a_flush_to_report_the_bad_ones() {
    for good in [0, 10, 20, 30] {
        let (queue, _) = start(builder().max_attempts(1));
        (0..40).for_each(|key| queue.put(key, if key == good { 1 } else { BAD }).unwrap());

        let error = timeout(600 * SEC, queue.flush()).await.unwrap().unwrap_err();
        assert_eq!((error.pending, error.abandoned), (39, 0), "{good}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_flush_does_not_blame_a_new_value_for_the_failures_of_the_old_one() {
    let (queue, database) = start(builder());
    queue.put(0, 1).and(queue.put(1, BAD)).unwrap();
    assert_eq!(queue.flush().await.unwrap_err().pending, 1);

    database.is_down_for(60 * SEC);
    queue.put(1, 1).unwrap();
    queue.flush().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_writer_has_at_most_eight_slow_batches() {
    let (queue, database) = start(builder().batch_size(1));
    let now = Instant::now();
    database.0.lock().outages.push((now..now + 60 * SEC, Fault::Hangs));
    (0..20).for_each(|key| queue.put(key, 1).unwrap());

    sleep(29 * SEC).await;
    assert_eq!(database.0.lock().calls, 8);
}

#[tokio::test(start_paused = true)]
async fn retries_that_hang_leave_a_batch_for_new_writes() {
    let (queue, database) = start(builder().batch_size(1));
    let now = Instant::now();
    for key in 0..10 {
        let locks =
            [(key, now..now + SEC, Fault::Refuses), (key, now + SEC..now + 60 * SEC, Fault::Hangs)];
        database.0.lock().locks.extend(locks);
        queue.put(key, 1).unwrap();
    }

    sleep(20 * SEC).await;
    queue.put(10, 1).unwrap();
    sleep(SEC).await;
    assert!(database.0.lock().rows.contains_key(&10));
}

#[tokio::test(start_paused = true)]
async fn a_queue_that_is_stuck_for_a_minute_accepts_one_key_and_after_a_success_a_batch() {
    let (queue, _) = start(builder().batch_size(4).capacity(4));
    let mut keys = 1..;
    let mut fill = |value| keys.by_ref().take_while(|&key| queue.put(key, value).is_ok()).count();
    queue.put(0, BAD).unwrap();

    // The minute begins when the queue is full.
    for (seconds, value, accepted) in [(50, BAD, 3), (40, 1, 0), (60, 1, 1), (10, 1, 4)] {
        sleep(seconds * SEC).await;
        assert_eq!(fill(value), accepted, "after a further {seconds} s");
    }
}

/// A generated database and queue, and the rows that the database must end with.
struct Scene {
    seed: u64,
    random: Random,
    queue: Queue,
    database: Database,
    expected: HashMap<u32, u64>,
    /// The keys whose latest value is bad.
    bad: BTreeSet<u32>,
    observed: Arc<Mutex<Vec<Change>>>,
    reported: Vec<Change>,
}

impl Scene {
    fn new(seed: u64) -> Self {
        Random::seed_thread(seed);
        let mut random = Random::seeded(seed);
        let adds = random.below(2) == 0;

        // Outages and the times between them range from one call to a minute.
        let mut end = Instant::now();
        let outages = (0..random.below(12)).map(|_| {
            let start = end + MS * (1 << random.below(16));
            end = start + MS * (1 << random.below(17));
            let faults = [Fault::Refuses, Fault::Refuses, Fault::Hangs, Fault::LosesAnswers];
            (start..end, faults[random.below(4) as usize])
        });
        let outages = outages.collect();
        let mut state =
            State { outages, adds, names_bad_rows: seed.is_multiple_of(4), ..State::default() };
        state.limit = seed.is_multiple_of(3).then(|| Limit::random(&mut random));

        // Rows are locked shortly before an outage.
        for (outage, _) in &state.outages {
            let time = outage.start - MS * (1 << random.below(12))..outage.start;
            let fault = [Fault::Refuses, Fault::Hangs][random.below(2) as usize];
            state.locks.push((random.below(4), time, fault));
        }
        let database = Database(Arc::new(Mutex::new(state)));

        let observed = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&observed);
        let batch_size = 1 << random.below(8);
        let mut builder = builder().batch_size(batch_size).capacity(128 << random.below(3));
        builder = builder.observer(move |event| {
            if let CacheEvent::WriteAbandoned { key, value, .. } = event {
                log.lock().push((**key, value.copied()));
            }
        });
        if adds {
            builder = builder.merge(|sum, more| *sum += more);
        }

        Self {
            seed,
            random,
            queue: builder.build(database.clone()).unwrap(),
            database,
            expected: HashMap::new(),
            bad: BTreeSet::new(),
            observed,
            reported: Vec::new(),
        }
    }

    /// Makes a random change. The queue may reject it, or the caller may stop waiting for capacity.
    async fn change(&mut self, keys: u32, step: u32) {
        let adds = self.database.0.lock().adds;
        let mut key = self.random.below(keys);
        let value = match self.random.below(40) {
            0 => Some(BAD),
            1..4 => None,
            _ => Some(u64::from(step) + 1),
        };
        // A bad increment would spoil the good ones that are merged with it.
        if adds && value == Some(BAD) {
            key = keys + step;
        }

        let is_accepted = match value {
            Some(value) if step.is_multiple_of(2) => self.queue.put(key, value).is_ok(),
            Some(value) => timeout(SEC, self.queue.put_async(key, value)).await.is_ok(),
            None => timeout(SEC, self.queue.delete_async(key)).await.is_ok(),
        };
        if !is_accepted {
            return;
        }

        self.bad.remove(&key);
        match value {
            Some(BAD) => _ = self.bad.insert(key),
            Some(value) if adds => *self.expected.entry(key).or_default() += value,
            Some(value) => _ = self.expected.insert(key, value),
            None => _ = self.expected.remove(&key),
        }
    }

    async fn flush(&mut self, time: Duration) {
        match self.queue.flush_within(time).await {
            Ok(()) => self.check_rows(),
            Err(error) => self.reported.extend(error.writes.iter().map(|it| (it.key, it.value))),
        }
    }

    fn check_rows(&self) {
        let mut rows = self.database.0.lock().rows.clone();
        let mut expected = self.expected.clone();
        for rows in [&mut rows, &mut expected] {
            rows.retain(|key, _| !self.bad.contains(key));
        }
        assert_eq!(rows, expected, "seed {}", self.seed);
    }

    async fn play(mut self) {
        let seed = self.seed;
        let keys = 1 << self.random.below(11);
        let gap = MS * (1 << self.random.below(11));

        let mut writer = tokio::spawn(self.queue.run());
        for step in 0..400 {
            let time = MS * (1 << self.random.below(8));
            match self.random.below(30) {
                0 => std::mem::replace(&mut writer, tokio::spawn(self.queue.run())).abort(),
                1 => self.flush(time).await,
                2 => drop(tokio::spawn(timeout(time, self.queue.run()))),
                3..15 => sleep(self.random.up_to(gap)).await,
                _ => self.change(keys, step).await,
            }
        }

        // Once the store works, a few good writes per second must be enough to get rid of all bad ones.
        let end = self.database.0.lock().outages.last().map(|(time, _)| time.end);
        tokio::time::sleep_until(end.unwrap_or_else(Instant::now)).await;
        self.database.0.lock().limit = None;
        for _ in 0..1000 {
            if self.queue.stats().pending == 0 {
                break;
            }
            self.queue.delete_async(u32::MAX).await;
            sleep(300 * MS).await;
        }
        self.flush(SEC).await;
        writer.abort();

        self.check_rows();
        let stats = self.queue.stats();
        assert_eq!(stats.pending, 0, "seed {seed}");
        assert_eq!(
            stats.accepted,
            stats.coalesced + stats.written + stats.abandoned,
            "seed {seed}"
        );

        assert_eq!(self.reported, *self.observed.lock(), "seed {seed}");
        assert!(self.reported.iter().all(|&(_, value)| value == Some(BAD)), "seed {seed}");
        assert!(
            self.bad.iter().all(|&key| self.reported.contains(&(key, Some(BAD)))),
            "seed {seed}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn each_write_is_stored_or_superseded_and_only_bad_rows_are_given_up() {
    for seed in 0..if is_long() { 5000 } else { 100 } {
        Scene::new(seed).play().await;
    }
}
