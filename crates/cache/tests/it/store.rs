//! Write-behind: order by key, attempts, and what a flush guarantees.

use std::collections::HashMap;
use std::future::pending;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::thread;
use std::time::Duration;

use voussoir_cache::CacheEvent;
use voussoir_cache::store::{AsyncStore, BatchError, Change, Store, Write, WriteBehindConfig};
use voussoir_core::{ManualClock, Nanos};

use crate::support::{Polled, YieldTimes, is_long, run};

const SEC: Duration = Duration::from_secs(1);

fn config() -> WriteBehindConfig {
    WriteBehindConfig { interval: SEC, ..WriteBehindConfig::default() }
}

/// Retries at once.
fn eager() -> WriteBehindConfig {
    WriteBehindConfig { backoff: Duration::ZERO, max_backoff: Duration::ZERO, ..config() }
}

/// A store in memory that fails on demand and records the writes of each key.
#[derive(Default)]
struct Table {
    values: Mutex<HashMap<u8, u32>>,
    history: Mutex<HashMap<u8, Vec<Option<u32>>>>,
    failures: AtomicUsize,
    panics: AtomicBool,
}

impl Store<u8, u32> for Table {
    type Error = &'static str;

    fn read(&self, key: &u8) -> Result<Option<u32>, Self::Error> {
        Ok(self.values.lock().unwrap().get(key).copied())
    }

    fn write(&self, key: &u8, change: &Change<u32>) -> Result<(), Self::Error> {
        if self.panics.swap(false, Ordering::SeqCst) {
            std::panic::resume_unwind(Box::new("planned"));
        }
        let once = |left: usize| left.checked_sub(1);
        if self.failures.fetch_update(Ordering::SeqCst, Ordering::SeqCst, once).is_ok() {
            return Err("planned");
        }
        match change.value() {
            Some(value) => self.values.lock().unwrap().insert(*key, *value),
            None => self.values.lock().unwrap().remove(key),
        };
        let value = change.value().copied();
        self.history.lock().unwrap().entry(*key).or_default().push(value);
        Ok(())
    }
}

/// A store for tasks, which takes two polls.
#[derive(Default)]
struct Remote(Table);

impl AsyncStore<u8, u32> for Remote {
    type Error = &'static str;

    async fn read(&self, key: &u8) -> Result<Option<u32>, Self::Error> {
        self.0.read(key)
    }

    async fn write_batch(&self, writes: &[Write<u8, u32>]) -> Result<(), BatchError<Self::Error>> {
        YieldTimes(1).await;
        self.0.write_batch(writes)?;
        YieldTimes(1).await;
        Ok(())
    }
}

#[test]
fn a_store_that_fails_for_a_while_loses_nothing_and_keeps_the_order() {
    let clock = ManualClock::new();
    let config = WriteBehindConfig { coalesce: false, max_attempts: 50, ..config() };
    let queue = config.builder(Table::default()).clock(clock.clone()).build().unwrap();
    queue.store().failures.store(40, Ordering::SeqCst);
    for value in 0..20 {
        queue.put(value % 3, u32::from(value)).unwrap();
    }
    let report = queue.flush(|wait| clock.advance(wait));
    assert_eq!((report.written, report.abandoned), (20, 0));
    for (key, history) in &*queue.store().history.lock().unwrap() {
        let all = (0..20).filter(|value| value % 3 == *key).map(|value| Some(u32::from(value)));
        assert_eq!(*history, all.collect::<Vec<_>>());
    }
}

#[test]
fn run_pending_writes_what_is_due_and_says_when_to_call_it_again() {
    let clock = ManualClock::new();
    let queue = config().builder(Table::default()).clock(clock.clone()).build().unwrap();
    assert_eq!(queue.run_pending(), None);
    queue.put(1, 1).unwrap();
    assert_eq!(queue.run_pending(), Some(Nanos::from_secs(1)));
    assert_eq!((queue.get(&1), queue.store().read(&1)), (Ok(Some(1)), Ok(None)));
    clock.advance(SEC);
    assert_eq!((queue.run_pending(), queue.store().read(&1)), (None, Ok(Some(1))));
    queue.delete(1).unwrap();
    assert_eq!((queue.get(&1), queue.store().read(&1)), (Ok(None), Ok(Some(1))));
}

#[test]
fn abandoned_and_lost_changes_are_reported() {
    let events = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&events);
    let observer = move |event: &CacheEvent<'_, u8, u32>| {
        log.lock().unwrap().push(match event {
            CacheEvent::WriteAbandoned { key, attempts, error, .. } => {
                format!("{key} after {attempts}: {error:?}")
            }
            CacheEvent::WritesLost { changes } => format!("lost {changes}"),
            _ => unreachable!("{event:?}"),
        });
        panic!("ignored");
    };
    let config = WriteBehindConfig { max_attempts: 2, ..eager() };
    let queue = config.builder(Table::default()).observer(observer).build().unwrap();
    queue.store().failures.store(4, Ordering::SeqCst);
    queue.put(8, 1).unwrap();
    queue.put(9, 1).unwrap();
    assert_eq!(queue.flush(|_| ()).abandoned, 2);
    queue.put(1, 1).unwrap();
    drop(queue);
    let planned = "Some(\"planned\")";
    let expected =
        [format!("8 after 2: {planned}"), format!("9 after 2: {planned}"), "lost 1".to_owned()];
    assert_eq!(*events.lock().unwrap(), expected);
}

#[test]
fn a_store_that_panics_is_tried_again() {
    let queue = eager().builder(Table::default()).build().unwrap();
    queue.put(1, 1).unwrap();
    queue.store().panics.store(true, Ordering::SeqCst);
    let flush = std::panic::AssertUnwindSafe(|| queue.flush(|_| ()));
    assert!(std::panic::catch_unwind(flush).is_err());
    assert!(queue.flush(|_| ()).is_clean());
    assert_eq!(queue.store().read(&1), Ok(Some(1)));
}

/// Writers, flushes, and a store that fails now and then: each flush proves what it says.
#[test]
fn concurrent_writers_and_flushes_lose_nothing() {
    let rounds = if is_long() { 20_000 } else { 2_000 };
    let queue = WriteBehindConfig {
        batch_size: 4,
        capacity: 64,
        max_attempts: 1000,
        interval: Duration::ZERO,
        ..eager()
    };
    let queue = queue.builder(Table::default()).build().unwrap();
    thread::scope(|scope| {
        for key in 0..4_u8 {
            let queue = &queue;
            scope.spawn(move || {
                for value in 0..rounds {
                    queue.store().failures.fetch_add(usize::from(value % 7 == 0), Ordering::SeqCst);
                    queue.put(key, value).unwrap();
                    if value % 16 == u32::from(key) {
                        assert!(queue.flush(|_| thread::yield_now()).is_clean());
                        assert_eq!(queue.store().read(&key), Ok(Some(value)));
                    } else if value % 3 == 0 {
                        queue.run_pending();
                    }
                }
                assert!(queue.flush(|_| thread::yield_now()).is_clean());
            });
        }
    });
    for key in 0..4 {
        assert_eq!(queue.store().read(&key), Ok(Some(rounds - 1)));
        assert!(queue.store().history.lock().unwrap()[&key].is_sorted(), "out of order");
    }
    let stats = queue.stats();
    assert_eq!(stats.accepted, stats.coalesced + stats.written);
}

/// Each dropped future counted as a failed attempt, so a healthy store lost values.
#[test]
fn a_flush_that_is_dropped_costs_no_attempt() {
    let config = WriteBehindConfig { max_attempts: 2, ..eager() };
    let queue = config.builder(Remote::default()).build().unwrap();
    queue.put(1, 1).unwrap();
    for round in 0..20 {
        let mut flush = Polled::new(queue.flush_async(|_| YieldTimes(0)));
        let polls = round % 3;
        assert!((0..polls).all(|_| flush.poll().is_pending()));
        drop(flush);
        assert_eq!((queue.len(), queue.stats().failures), (1, 0));
    }
    assert!(run(queue.flush_async(|_| YieldTimes(0))).is_clean());
    assert_eq!(queue.store().0.read(&1), Ok(Some(1)));
}

#[test]
fn a_flush_waits_for_the_batch_of_another_task_and_for_nothing_later() {
    let queue = config().builder(Remote::default()).build().unwrap();
    queue.put(1, 1).unwrap();
    let mut first = Polled::new(queue.flush_async(|_| YieldTimes(0)));
    assert!(first.poll().is_pending());
    let mut second = Polled::new(queue.flush_async(|_| YieldTimes(0)));
    assert!(second.poll().is_pending());
    queue.put(2, 2).unwrap();
    assert!(second.poll().is_pending() && !second.is_woken());
    assert!(first.poll().is_pending() && first.poll().is_ready());
    assert!(second.is_woken());
    assert!(matches!(second.poll(), Poll::Ready(report) if report.is_clean()));
    assert_eq!(queue.len(), 1);
}

/// A store that never answers.
struct Hanging;

impl AsyncStore<u8, u32> for Hanging {
    type Error = ();

    async fn read(&self, _: &u8) -> Result<Option<u32>, ()> {
        Ok(None)
    }

    async fn write_batch(&self, _: &[Write<u8, u32>]) -> Result<(), BatchError<()>> {
        pending().await
    }
}

/// Each dropped flush left the waker of its task behind: 158 MB after 100,000.
#[test]
fn a_dropped_flush_leaves_nothing_behind() {
    struct Counted;
    impl std::task::Wake for Counted {
        fn wake(self: Arc<Self>) {}
    }
    let queue = config().builder(Hanging).build().unwrap();
    queue.put(1, 1).unwrap();
    let mut writer = Polled::new(queue.flush_async(|_| YieldTimes(0)));
    assert!(writer.poll().is_pending());
    let task = Arc::new(Counted);
    let waker = Arc::clone(&task).into();
    for _ in 0..10 {
        let mut flush = Box::pin(queue.flush_async(|_| YieldTimes(0)));
        let mut context = std::task::Context::from_waker(&waker);
        assert!(flush.as_mut().poll(&mut context).is_pending());
    }
    assert_eq!(Arc::strong_count(&task), 2);
}

#[test]
fn readers_see_accepted_changes_at_once() {
    let config = WriteBehindConfig { batch_size: 2, capacity: 2, ..config() };
    let queue = config.builder(Table::default()).build().unwrap();
    queue.put(1, 1).unwrap();
    queue.put(2, 2).unwrap();
    queue.put(1, 3).unwrap();
    let full = queue.put(4, 4).unwrap_err();
    assert_eq!((full.key, full.change.clone(), queue.get(&4)), (4, Change::Put(4), Ok(None)));
    assert!(full.to_string().starts_with("write queue full: 2 changes pending"), "{full}");
    assert_eq!(
        full.retry_after(),
        None,
        "the batch is due, and a wait of zero would be a busy loop"
    );
    assert_eq!(queue.get(&1), Ok(Some(3)), "from the pending changes");
    assert_eq!(queue.store().read(&1), Ok(None));
    assert!(queue.flush(|_| ()).is_clean());
    assert_eq!(queue.store().read(&1), Ok(Some(3)));
    queue.delete(1).unwrap();
    assert_eq!((queue.get(&1), queue.store().read(&1)), (Ok(None), Ok(Some(3))));

    let queue = WriteBehindConfig::default().builder(Remote::default()).build().unwrap();
    queue.put(1, 1).unwrap();
    assert_eq!(run(queue.get_async(&1)), Ok(Some(1)));
}
