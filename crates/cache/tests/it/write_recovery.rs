//! Ordered write-behind must catch up wherever a plain queue of twenty lines does.
//!
//! The stores here punish a queue that answers a failure with more calls, concurrent calls, or
//! another order. Rows keep arriving until a scene ends, because any queue drains once they stop.

use std::collections::{HashSet, VecDeque};
use std::future::pending;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use test_support::{cases, sample};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use voussoir_cache::write_behind::{BatchError, Store, Write};
use voussoir_core::internal::Random;

use crate::support::{Mode, SEC, tokio_clock};

const TICK: Duration = Duration::from_millis(50);
const LENGTH: Duration = Duration::from_mins(2);
const FAULT_BEGINS: Duration = Duration::from_secs(10);
const INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(10);

/// The key that `Habit::RejectsOneKey` rejects.
const INVALID: u32 = u32::MAX;

/// How a store behaves all the time, even without a fault.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Habit {
    /// Each row fails unless a recent row, its parent, is stored or is earlier in the batch.
    ForeignKeys,
    /// The store allows five calls per second, of which a healthy queue needs two or three.
    LimitsCalls,
    /// Batches take turns, and the store finishes them even if their caller has given up.
    Serial,
    /// A batch fails if another one has committed since it began.
    Conflicts,
    /// A batch that meets another one delays it by a second, and then fails.
    Deadlocks,
    FailsAtRandom,
    /// A tenth of the rows fail by chance, so that most batches succeed only in part.
    FailsSomeRows,
    /// One key has a permanent error, and gets new values faster than the store can reject them.
    RejectsOneKey,
}

const HABITS: [Habit; 8] = [
    Habit::ForeignKeys,
    Habit::LimitsCalls,
    Habit::Serial,
    Habit::Conflicts,
    Habit::Deadlocks,
    Habit::FailsAtRandom,
    Habit::FailsSomeRows,
    Habit::RejectsOneKey,
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Outage,
    /// Calls wait until the fault ends, as they do for a locked table.
    Lock,
    /// Calls that begin during the fault never return.
    Hang,
    /// As many extra rows arrive together as would otherwise arrive during the fault.
    Burst,
}

#[derive(Clone, Copy, Debug)]
struct Scene {
    seed: u64,
    habit: Habit,
    fault: Fault,
    fault_length: Duration,
    rows_per_tick: u32,
    batch_size: usize,
    latency: Duration,
    /// Whether rows commit separately, so that the store lists those that fail.
    names_rows: bool,
    /// The option of an unordered queue.
    concurrency: usize,
    has_flushes: bool,
}

fn pick<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len() as u32) as usize]
}

impl Scene {
    /// Returns a scene whose store can take at least twice the rows that arrive.
    fn new(seed: u64) -> Self {
        let random = &mut Random::seeded(seed);
        let habit = HABITS[seed as usize % HABITS.len()];
        let (millis, batch_size) = match habit {
            Habit::Serial => (pick(random, &[1500, 4000]), 1000),
            Habit::Conflicts | Habit::Deadlocks => (pick(random, &[300, 1500]), 1000),
            Habit::FailsSomeRows => (2, 24),
            Habit::RejectsOneKey => (60, 1000),
            _ => (pick(random, &[2, 20]), pick(random, &[64, 128])),
        };

        Self {
            seed,
            habit,
            fault: pick(random, &[Fault::Outage, Fault::Lock, Fault::Hang, Fault::Burst]),
            fault_length: SEC * pick(random, &[2, 5, 12, 30]),
            rows_per_tick: pick(random, &[1, 3, 5]),
            batch_size,
            latency: Duration::from_millis(millis),
            names_rows: habit == Habit::FailsSomeRows || random.below(3) == 0,
            concurrency: pick(random, &[1, 1, 3]),
            has_flushes: random.below(3) == 0,
        }
    }
}

#[derive(Clone)]
struct Database {
    scene: Scene,
    fault_time: Range<Instant>,
    state: Arc<Mutex<State>>,
}

struct State {
    random: Random,
    rows: HashSet<u32>,
    calls: u32,
    commits: u32,
    /// When the store has finished all work that it has accepted, or has refilled its rate limit.
    busy_until: Instant,
}

impl Database {
    fn new(scene: Scene) -> Self {
        let now = Instant::now();
        let random = Random::seeded(scene.seed);
        let state = State { random, rows: HashSet::new(), calls: 0, commits: 0, busy_until: now };
        let fault_time = now + FAULT_BEGINS..now + FAULT_BEGINS + scene.fault_length;
        Self { scene, fault_time, state: Arc::new(Mutex::new(state)) }
    }

    async fn write(&self, keys: &[u32]) -> Result<(), BatchError<&'static str>> {
        self.state.lock().calls += 1;
        if self.fault_time.contains(&Instant::now()) {
            match self.scene.fault {
                Fault::Outage => return fail_after(TICK, "down").await,
                Fault::Lock => sleep_until(self.fault_time.end).await,
                Fault::Hang => pending().await,
                Fault::Burst => {}
            }
        }

        self.follow_habit().await?;
        self.commit(keys)
    }

    /// Takes the time that a call needs, and fails if the store's habit does not allow the call.
    async fn follow_habit(&self) -> Result<(), BatchError<&'static str>> {
        let Scene { habit, latency, .. } = self.scene;
        let now = Instant::now();
        let commits = self.state.lock().commits;
        let free = self.state.lock().busy_until.max(now);

        match habit {
            Habit::LimitsCalls if free > now + SEC => return fail_after(latency, "limit").await,
            Habit::LimitsCalls => self.state.lock().busy_until = free + SEC / 5,
            Habit::Deadlocks if free > now => {
                self.state.lock().busy_until = free + SEC;
                return fail_after(SEC, "deadlock").await;
            }
            Habit::Serial | Habit::Deadlocks => {
                self.state.lock().busy_until = free + latency;
                sleep_until(free).await;
            }
            _ => {}
        }

        sleep(latency).await;
        while habit == Habit::Deadlocks && Instant::now() < self.state.lock().busy_until {
            sleep(TICK).await;
        }

        let mut state = self.state.lock();
        match habit {
            Habit::Conflicts if state.commits != commits => Err("conflict".into()),
            Habit::FailsAtRandom if state.random.below(4) == 0 => Err("reset".into()),
            _ => Ok(()),
        }
    }

    fn commit(&self, keys: &[u32]) -> Result<(), BatchError<&'static str>> {
        let mut state = self.state.lock();
        let mut written = HashSet::new();
        let mut errors = Vec::new();

        for (index, &key) in keys.iter().enumerate() {
            let parent = key.checked_sub(1 + key % 20);
            let is_missing = |parent| !state.rows.contains(&parent) && !written.contains(&parent);
            if key == INVALID {
                errors.push((index, "invalid"));
            } else if self.scene.habit == Habit::ForeignKeys && parent.is_some_and(is_missing) {
                errors.push((index, "foreign key"));
            } else if self.scene.habit == Habit::FailsSomeRows && state.random.below(10) == 0 {
                errors.push((index, "throttled"));
            } else {
                written.insert(key);
            }
        }
        if let Some(&(_, first)) = errors.first()
            && !self.scene.names_rows
        {
            return Err(first.into());
        }

        state.rows.extend(written);
        state.commits += 1;
        if errors.is_empty() { Ok(()) } else { Err(BatchError::Some(errors.into_iter().collect())) }
    }
}

async fn fail_after(time: Duration, error: &'static str) -> Result<(), BatchError<&'static str>> {
    sleep(time).await;
    Err(error.into())
}

impl Store<u32, ()> for Database {
    type Error = &'static str;

    async fn write_batch(&self, writes: &[Write<u32, ()>]) -> Result<(), BatchError<Self::Error>> {
        self.write(&writes.iter().map(|write| write.key).collect::<Vec<_>>()).await
    }

    fn is_permanent(error: &Self::Error) -> bool {
        *error == "invalid"
    }
}

#[derive(Debug)]
struct Outcome {
    /// The age of the oldest valid row that is not stored when the scene ends.
    lag: Duration,
    calls: u32,
}

/// Passes the scene's rows to `put`, and then looks at the database without a last flush.
async fn play(database: &Database, put: impl Fn(u32)) -> Outcome {
    let scene = database.scene;
    let start = Instant::now();
    let mut arrivals = Vec::new();

    while start.elapsed() < LENGTH {
        let mut rows = scene.rows_per_tick;
        if scene.fault == Fault::Burst && start.elapsed() == FAULT_BEGINS {
            rows *= (scene.fault_length.as_millis() / TICK.as_millis()) as u32;
        }
        for _ in 0..rows {
            put(arrivals.len() as u32);
            arrivals.push(Instant::now());
        }
        sleep(TICK).await;
    }

    let state = database.state.lock();
    let oldest = (0..).zip(arrivals).find(|(key, _)| !state.rows.contains(key));
    Outcome { lag: oldest.map_or(Duration::ZERO, |(_, time)| time.elapsed()), calls: state.calls }
}

/// The plain queue cannot get past an invalid row, so it never receives one.
async fn play_plain_queue(scene: Scene) -> Outcome {
    let database = Database::new(scene);
    let queue = Mutex::new(VecDeque::new());
    let write = async {
        loop {
            if queue.lock().len() < scene.batch_size {
                sleep(INTERVAL).await;
            }
            let batch: Vec<_> = queue.lock().iter().take(scene.batch_size).copied().collect();
            match timeout(TIMEOUT, database.write(&batch)).await {
                Ok(Ok(())) => drop(queue.lock().drain(..batch.len())),
                Ok(Err(BatchError::Some(errors))) if errors.len() < batch.len() => {
                    queue.lock().retain(|key| !database.state.lock().rows.contains(key));
                    sleep(TICK).await;
                }
                _ => sleep(SEC).await,
            }
        }
    };

    tokio::select! {
        outcome = play(&database, |key| queue.lock().push_back(key)) => outcome,
        outcome = write => outcome,
    }
}

async fn play_write_behind(scene: Scene, mode: Mode) -> Outcome {
    Random::seed_thread(scene.seed);
    let database = Database::new(scene);
    let concurrency = if mode == Mode::Unordered { scene.concurrency } else { 1 };
    let options =
        mode.builder().concurrency(concurrency).batch_size(scene.batch_size).interval(INTERVAL);
    let options = options.timeout(TIMEOUT).clock(tokio_clock());

    let mut tasks = JoinSet::new();
    let queue = options.build(database.clone(), |task| tasks.spawn(task)).unwrap();
    if scene.has_flushes {
        let queue = queue.clone();
        tasks.spawn(async move {
            loop {
                sleep(7 * SEC).await;
                _ = queue.flush().await;
            }
        });
    }

    play(&database, |key| {
        queue.put(key, ()).unwrap();
        if scene.habit == Habit::RejectsOneKey {
            queue.put(INVALID, ()).unwrap();
        }
    })
    .await
}

/// Returns an error if write-behind ends far behind the plain queue, or needs many more calls.
async fn compare(scene: Scene, mode: Mode) -> Result<(), String> {
    let plain = play_plain_queue(scene).await;
    assert!(plain.lag < 15 * SEC, "the plain queue must catch up in {scene:?}: {plain:?}");
    let ours = play_write_behind(scene, mode).await;

    // The two queues may be at different points of their batches and pauses when the scene ends.
    let is_late = ours.lag > plain.lag + scene.latency + 10 * SEC;
    // The plain queue pauses for longer after a failure, and does not search for invalid rows.
    let is_wasteful = ours.calls > 2 * plain.calls + 50 && scene.habit != Habit::RejectsOneKey;
    if is_late || is_wasteful {
        return Err(format!("{scene:?}: {ours:?} instead of {plain:?}"));
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn an_ordered_queue_catches_up_wherever_a_plain_queue_does() {
    for seed in 0..cases(64, 640) {
        compare(Scene::new(seed), Mode::Ordered).await.unwrap();
    }
}

/// As a control, shows that the scenes can tell the two modes apart.
#[tokio::test(start_paused = true)]
async fn an_unordered_queue_falls_behind_with_each_limited_store() {
    for habit in sample(&HABITS[..5]) {
        let mut longest = Duration::ZERO;
        for scene in (0..200).map(Scene::new).filter(|scene| scene.habit == *habit) {
            longest = longest.max(play_write_behind(scene, Mode::Unordered).await.lag);
            if longest > 40 * SEC {
                break;
            }
        }
        assert!(longest > 40 * SEC, "{habit:?}: {longest:?}");
    }
}
