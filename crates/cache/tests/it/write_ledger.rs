//! Accounts for every change, while real threads start, poll, drop, and neglect the futures of
//! flushes and of `close`, and abort the queue's task.

use std::collections::{HashMap, HashSet};
use std::future::pending;
use std::mem::DropGuard;
use std::sync::Arc;
use std::task::Poll;
use std::thread;
use std::time::{Duration, Instant};

use futures_executor::block_on;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use test_support::cases;
use tokio::runtime::{Builder, Handle};
use tokio::task::AbortHandle;
use voussoir_cache::Clock;
use voussoir_cache::write_behind::{BatchError, FlushError, Store, Write, WriteBehind};
use voussoir_core::Nanos;
use voussoir_core::internal::Random;

use crate::support::{Mode, Polled, SEC, YieldTimes, all_modes, build_with_task};

const MS: Duration = Duration::from_millis(1);
const THREADS: u32 = 3;
const STEPS: u32 = 300;

/// The unique numbers of the changes in a value. Only merged values have several.
type Value = Vec<u32>;
type Flushed = Result<(), FlushError<u32, Value>>;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Health {
    Perfect,
    /// Calls fail by chance, before or after the commit, and some values are invalid.
    Flaky,
    /// Like `Flaky`, but after a while, each call hangs.
    Dying,
}

#[derive(Clone)]
struct Database {
    health: Health,
    state: Arc<Mutex<State>>,
}

struct State {
    random: Random,
    calls: u32,
    keys_in_calls: HashSet<u32>,
    has_overlap: bool,
    /// Every write that was committed, including repeated ones.
    commits: Vec<Write<u32, Value>>,
}

/// Marks the keys of a call for as long as its future exists.
fn running_call(shared: &Mutex<State>, writes: &[Write<u32, Value>]) -> impl Send {
    let mut state = shared.lock();
    state.calls += 1;
    for write in writes {
        state.has_overlap |= !state.keys_in_calls.insert(write.key);
    }

    DropGuard::new(writes, |writes| {
        shared.lock().keys_in_calls.retain(|&key| writes.iter().all(|write| write.key != key));
    })
}

fn numbers(write: &Write<u32, Value>) -> Value {
    write.value.clone().unwrap_or_default()
}

impl Store<u32, Value> for Database {
    type Error = &'static str;

    async fn write_batch(
        &self,
        writes: &[Write<u32, Value>],
    ) -> Result<(), BatchError<Self::Error>> {
        let _call = running_call(&self.state, writes);
        let luck = self.state.lock().random.below(8);
        let is_flaky = self.health != Health::Perfect;

        thread::yield_now();
        YieldTimes(luck as usize % 3).await;
        if self.health == Health::Dying && self.state.lock().calls > 10 {
            pending::<()>().await;
        }
        if is_flaky && writes.iter().flat_map(numbers).any(|number| number % 23 == 0) {
            return Err("invalid".into());
        }
        if is_flaky && luck == 0 {
            return Err("down".into());
        }

        self.state.lock().commits.extend_from_slice(writes);
        YieldTimes(1).await;
        if is_flaky && luck == 1 { Err("reply lost".into()) } else { Ok(()) }
    }

    fn is_permanent(error: &Self::Error) -> bool {
        *error == "invalid"
    }
}

/// Returns a clock that runs 50 times as fast as real time, and needs no runtime.
fn fast_clock() -> Clock {
    let start = Instant::now();
    let sleep = |time: Duration| async move { Clock::wall().sleep(time / 50).await };
    Clock::new(move || Nanos::from_duration(start.elapsed() * 50), sleep)
}

struct Scene {
    mode: Mode,
    merges: bool,
    closes_early: bool,
    /// Whether the task is never aborted, so that nothing has a reason to cancel a call.
    is_gentle: bool,
    task: AbortHandle,
    queue: WriteBehind<u32, Value>,
    database: Database,
}

/// What one thread has done.
#[derive(Default)]
struct Log {
    /// The key and the number of each accepted change, in order. No other thread uses these keys.
    accepted: Vec<(u32, u32)>,
    results: Vec<Flushed>,
    /// The futures that are still unfinished.
    futures: Vec<Polled<BoxFuture<'static, Flushed>>>,
}

impl Scene {
    fn new(mode: Mode, random: &mut Random, runtime: &Handle) -> Self {
        let health = [Health::Perfect, Health::Flaky, Health::Dying][random.below(3) as usize];
        let state = State {
            random: Random::seeded(random.below(u32::MAX).into()),
            calls: 0,
            keys_in_calls: HashSet::new(),
            has_overlap: false,
            commits: Vec::new(),
        };
        let database = Database { health, state: Arc::new(Mutex::new(state)) };

        // The capacity is above the number of invalid values, so that all abandoned ones are kept.
        let timeout = if health == Health::Dying { 50 * MS } else { Duration::MAX };
        let mut options = mode.builder().batch_size(1 << random.below(4)).capacity(48);
        options = options.backoff(MS).max_backoff(MS).timeout(timeout).clock(fast_clock());
        let merges = mode != Mode::Exact && random.below(2) == 0;
        if merges {
            options = options.merge(|all: &mut Value, more| all.extend(more));
        }

        let (queue, task) = build_with_task(options, database.clone());
        let task = runtime.spawn(task).abort_handle();
        let closes_early = random.below(2) == 0;
        Self { mode, merges, closes_early, is_gentle: random.below(2) == 0, task, queue, database }
    }

    fn act(&self, thread: u32, mut random: Random) -> Log {
        let mut log = Log::default();

        for step in 0..STEPS {
            let at = random.below(log.futures.len() as u32) as usize;
            match random.below(16) {
                0..4 => {
                    let key = random.below(20) * THREADS + thread;
                    let number = thread * STEPS + step;
                    if let Some(Ok(())) = self.queue.put_async(key, vec![number]).now_or_never() {
                        log.accepted.push((key, number));
                    }
                }
                4 => log.futures.push(self.new_future(step, &mut random)),
                5 if !self.is_gentle && step > STEPS * 3 / 4 => self.task.abort(),
                5 => thread::yield_now(),
                _ if log.futures.is_empty() => {}
                6 => drop(log.futures.remove(at)),
                _ => {
                    if let Poll::Ready(result) = log.futures[at].poll() {
                        log.results.push(result);
                        drop(log.futures.remove(at));
                    }
                }
            }
        }
        log
    }

    fn new_future(&self, step: u32, random: &mut Random) -> Polled<BoxFuture<'static, Flushed>> {
        let queue = self.queue.clone();
        let time = random.up_to(20 * MS);
        let future = match random.below(3) {
            1 if self.closes_early && step > STEPS / 2 => {
                async move { queue.close(time).await }.boxed()
            }
            2 => async move { queue.flush().await }.boxed(),
            _ => async move { queue.flush_within(time).await }.boxed(),
        };
        Polled::new(future)
    }

    fn play(&self, random: &mut Random) {
        let mut logs: Vec<_> = thread::scope(|scope| {
            let start = |thread| {
                let random = Random::seeded(random.below(u32::MAX).into());
                scope.spawn(move || self.act(thread, random))
            };
            let threads: Vec<_> = (0..THREADS).map(start).collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).collect()
        });

        // The futures in the logs still exist, but nobody polls them. A `close` among them that has
        // taken the place of an aborted task would keep that place, so those are dropped.
        if !self.is_gentle {
            for log in &mut logs {
                log.futures.clear();
            }
        }
        let is_dying = self.database.health == Health::Dying;
        let last = block_on(self.queue.close(if is_dying { 200 * MS } else { 3000 * SEC }));
        let is_written = last.as_ref().err().is_none_or(|it| it.unwritten.is_empty());
        assert!(is_written || is_dying || self.closes_early, "stalled");
        logs[0].results.push(last);

        self.check(&logs);
    }

    fn check(&self, logs: &[Log]) {
        let errors = || logs.iter().flat_map(|log| &log.results).filter_map(|it| it.as_ref().err());
        let abandoned: Vec<_> = errors().flat_map(|error| &error.abandoned).collect();
        let unwritten: Vec<_> = errors().flat_map(|error| &error.unwritten).collect();
        let stats = self.queue.stats();
        assert_eq!(stats.accepted, logs.iter().map(|log| log.accepted.len() as u64).sum::<u64>());
        assert_eq!(stats.abandoned, abandoned.len() as u64);
        assert_eq!(
            stats.accepted,
            stats.coalesced + stats.written + stats.abandoned + unwritten.len() as u64
        );

        let store = self.database.state.lock();
        let ids: HashSet<_> = store.commits.iter().map(|write| write.id).collect();
        assert!(!store.has_overlap, "a key was in two calls");
        assert!(unwritten.iter().all(|write| write.attempt > 1 || !ids.contains(&write.id)));
        if self.is_gentle && self.database.health == Health::Perfect {
            assert!(store.commits.iter().all(|write| write.attempt == 1), "a write was repeated");
        }

        // Replay the store and then what was handed back, as a program that rescues its data would.
        let mut seen = HashSet::new();
        let writes = store.commits.iter().chain(unwritten).filter(|write| seen.insert(write.id));
        let saved: Vec<_> = writes.flat_map(numbers).collect();
        let invalid: Vec<_> =
            abandoned.iter().filter_map(|it| it.value.clone()).flatten().collect();
        for log in logs {
            self.check_thread(log, &saved, &invalid);
        }
    }

    fn check_thread(&self, log: &Log, saved: &[u32], invalid: &[u32]) {
        let latest: HashMap<_, _> = log.accepted.iter().copied().collect();
        let mut previous = HashMap::new();

        for &(key, number) in &log.accepted {
            let Some(place) = saved.iter().position(|&it| it == number) else {
                let is_replaced = self.mode != Mode::Exact && !self.merges && latest[&key] > number;
                assert!(is_replaced || invalid.contains(&number), "{number} is lost");
                continue;
            };

            assert!(!saved[place + 1..].contains(&number), "{number} has two ids");
            let line = (self.mode != Mode::Exact).then_some(key);
            assert!(previous.insert(line, place) < Some(place), "{number} passed an older change");
        }
    }
}

#[test]
fn each_change_is_stored_replaced_abandoned_or_handed_back() {
    let runtime = Builder::new_multi_thread().worker_threads(1).build().unwrap();
    for mode in all_modes() {
        for seed in 0..cases(150, 5000) {
            println!("seed {seed}");
            let mut random = Random::seeded(seed);
            Scene::new(mode, &mut random, runtime.handle()).play(&mut random);
        }
    }
}
