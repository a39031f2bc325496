//! Compares each result of `put_and_flush` with a naive model, through outages, canceled callers,
//! an aborted task, and `close`.
//!
//! The model is a log of the writes that have finished. A change has the fate of the first write of
//! its key that carries it, or that was queued later and may replace it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use test_support::cases;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use voussoir_cache::CacheEvent;
use voussoir_cache::write_behind::{BatchError, Store, Write, WriteBehind, WriteError};
use voussoir_core::internal::Random;

use crate::support::{Mode, SEC, all_modes, tokio_clock};

const MS: Duration = Duration::from_millis(1);
const INVALID: usize = usize::MAX;

/// The numbers of the changes in a value. Only merged values have several.
type Value = Vec<usize>;
type Receipt = BoxFuture<'static, Result<(), WriteError>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Fate {
    Written,
    Abandoned,
    Unconfirmed,
}

struct Finished {
    key: u32,
    id: u64,
    value: Option<Value>,
    fate: Fate,
    time: Instant,
}

#[derive(Clone)]
struct Database(Arc<Mutex<State>>);

struct State {
    random: Random,
    down_until: Instant,
    log: Vec<Finished>,
}

impl Database {
    fn log(&self, key: u32, id: u64, value: Option<Value>, fate: Fate) {
        self.0.lock().log.push(Finished { key, id, value, fate, time: Instant::now() });
    }

    fn one_in(&self, cases: u32) -> bool {
        self.0.lock().random.below(cases) == 0
    }
}

impl Store<u32, Value> for Database {
    type Error = &'static str;

    async fn write_batch(
        &self,
        writes: &[Write<u32, Value>],
    ) -> Result<(), BatchError<Self::Error>> {
        let latency = self.0.lock().random.below(6) * MS;
        sleep(if self.one_in(100) { 60 * SEC } else { latency }).await;

        let is_invalid =
            |write: &Write<_, Value>| write.value.iter().any(|it| it.contains(&INVALID));
        let is_down = Instant::now() < self.0.lock().down_until;
        if is_down || self.one_in(15) {
            return Err("reset".into());
        }
        if writes.iter().any(is_invalid) && self.one_in(2) {
            return Err("invalid".into());
        }

        let mut errors = HashMap::new();
        for (index, write) in writes.iter().enumerate() {
            if is_invalid(write) {
                errors.insert(index, "invalid");
            } else if self.one_in(20) {
                errors.insert(index, "locked");
            } else {
                self.log(write.key, write.id, write.value.clone(), Fate::Written);
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(BatchError::Some(errors)) }
    }

    fn is_permanent(error: &Self::Error) -> bool {
        *error == "invalid"
    }
}

/// What the caller of a change was told.
struct Answer {
    change: usize,
    fate: Fate,
    /// When the answer came, if the caller was waiting all along.
    time: Option<Instant>,
}

/// Awaits a receipt immediately, late, or with a timeout, or drops it.
async fn call(change: usize, mut receipt: Receipt, habit: u32, delay: Duration) -> Option<Answer> {
    let result = match habit {
        0 => return None,
        1 => timeout(delay / 40, receipt).await.ok()?,
        2 => sleep(delay).then(|()| receipt).await,
        3 => match (&mut receipt).now_or_never() {
            Some(result) => result,
            None => sleep(delay).then(|()| receipt).await,
        },
        _ => receipt.await,
    };

    let fate = match result {
        Ok(()) => Fate::Written,
        Err(WriteError::Abandoned(error)) if error.to_string() == "invalid" => Fate::Abandoned,
        Err(WriteError::Unconfirmed) => Fate::Unconfirmed,
        Err(other) => panic!("{other:?}"),
    };
    Some(Answer { change, fate, time: (habit > 3).then(Instant::now) })
}

struct Scene {
    mode: Mode,
    merges: bool,
    random: Random,
    queue: WriteBehind<u32, Value>,
    database: Database,
    writer: JoinSet<()>,
    aborted_at: Option<Instant>,
    /// For each accepted change, its key and the id of the write that carried it at first.
    changes: Vec<(u32, u64)>,
    callers: JoinSet<Option<Answer>>,
}

impl Scene {
    fn new(mode: Mode, seed: u64) -> Self {
        Random::seed_thread(seed);
        let mut random = Random::seeded(seed);
        let state =
            State { random: Random::seeded(!seed), down_until: Instant::now(), log: vec![] };
        let database = Database(Arc::new(Mutex::new(state)));

        let observer = database.clone();
        let mut options = mode.builder().clock(tokio_clock()).observer(move |event| {
            if let CacheEvent::WriteAbandoned { key, value, id, .. } = event {
                observer.log(**key, *id, value.cloned(), Fate::Abandoned);
            }
        });
        options = options.batch_size(1 << random.below(4)).capacity(8 << random.below(6));
        if mode == Mode::Unordered {
            options = options.concurrency(1 << random.below(3));
        }
        let merges = mode != Mode::Exact && random.below(2) == 0;
        if merges {
            options = options.merge(Value::extend);
        }

        let mut writer = JoinSet::new();
        let queue = options.timeout(300 * MS).build(database.clone(), |task| writer.spawn(task));
        let queue = queue.unwrap();
        let changes = Vec::new();
        let callers = JoinSet::new();
        Self { mode, merges, random, queue, database, writer, aborted_at: None, changes, callers }
    }

    fn change(&mut self, key: u32) {
        let change = self.changes.len();
        let receipt = match self.random.below(10) {
            0 => self.queue.delete_and_flush(key).map(|it| Some(it.boxed())),
            1 => self.queue.put_and_flush(key, vec![change, INVALID]).map(|it| Some(it.boxed())),
            2 => self.queue.put(key, vec![change, INVALID]).map(|()| None),
            3 => self.queue.put(key, vec![change]).map(|()| None),
            _ => self.queue.put_and_flush(key, vec![change]).map(|it| Some(it.boxed())),
        };
        let Ok(receipt) = receipt else { return };

        self.changes.push((key, self.queue.pending(&key).pop().unwrap().id));
        if let Some(receipt) = receipt {
            let delay = self.random.below(400) * MS;
            self.callers.spawn(call(change, receipt, self.random.below(8), delay));
        }
    }

    async fn close(&self, time: Duration) {
        for write in self.queue.close(time).await.err().map_or_default(|error| error.unwritten) {
            self.database.log(write.key, write.id, write.value, Fate::Unconfirmed);
        }
    }

    async fn play(&mut self) -> Vec<Answer> {
        let keys = [1, 3, 30][self.random.below(3) as usize];
        for _ in 0..=self.random.below(100) {
            let key = self.random.below(keys);
            self.change(key);

            match self.random.below(100) {
                0..2 => self.database.0.lock().down_until = Instant::now() + SEC,
                2..5 => _ = self.queue.flush_within(self.random.below(20) * MS).await,
                5..50 => sleep(self.random.below(15) * MS).await,
                50..80 => tokio::task::yield_now().await,
                _ => {}
            }
        }

        if self.random.below(4) == 0 {
            self.writer.shutdown().await;
            self.aborted_at = Some(Instant::now());
        }

        // In some scenes, the callers must finish without the help of `close`.
        let mut answers = Vec::new();
        if self.random.below(3) == 0 {
            answers = self.answers(3600 * SEC).await;
        }
        if self.random.below(4) == 0 {
            _ = timeout(MS, self.close(SEC)).await;
        }
        let time = [0, 10, 5000][self.random.below(3) as usize] * MS;
        self.close(time).await;

        answers.extend(self.answers(SEC).await);
        answers
    }

    async fn answers(&mut self, time: Duration) -> Vec<Answer> {
        let callers = std::mem::take(&mut self.callers).join_all();
        timeout(time, callers).await.expect("a caller hangs").into_iter().flatten().collect()
    }

    /// Returns what has become of a change, and when.
    fn model(&self, change: usize) -> (Fate, Instant) {
        let (key, id) = self.changes[change];
        let is_same_or_later = |write: &Finished| write.id.wrapping_sub(id).cast_signed() >= 0;
        let state = self.database.0.lock();
        let write = state.log.iter().find(|write| write.key == key && is_same_or_later(write));
        let write = write.expect("a change has vanished");

        if write.id == id {
            assert!(write.value.iter().all(|value| value.contains(&change)));
        } else {
            let replaces = self.mode != Mode::Exact && (!self.merges || write.value.is_none());
            assert!(replaces, "a change was skipped");
        }
        (write.fate, write.time)
    }

    fn check(&self, answer: &Answer) {
        let (fate, finished_at) = self.model(answer.change);

        // After an abort, callers stop waiting, although `close` may still write their changes.
        let gave_up_at = self.aborted_at.filter(|&aborted_at| aborted_at <= finished_at);
        if answer.fate != Fate::Unconfirmed || gave_up_at.is_none() {
            assert_eq!(answer.fate, fate, "change {}", answer.change);
        }
        let due = gave_up_at.unwrap_or(finished_at);
        assert!(answer.time.is_none_or(|time| time <= due), "change {} is late", answer.change);
    }
}

#[tokio::test(start_paused = true)]
async fn each_caller_gets_the_result_of_its_own_change() {
    for mode in all_modes() {
        let mut fates = HashMap::<_, u32>::new();
        for seed in 0..cases(300, 5000) {
            println!("seed {seed}");
            let mut scene = Scene::new(mode, seed);
            for answer in scene.play().await {
                scene.check(&answer);
                *fates.entry(answer.fate).or_default() += 1;
            }
            (0..scene.changes.len()).for_each(|change| _ = scene.model(change));
        }
        assert!(fates.len() == 3 && fates.values().all(|&count| count > 20), "{fates:?}");
    }
}
