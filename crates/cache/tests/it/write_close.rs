//! After `close`, each accepted change is in the store, or in the caller's hands.

use std::assert_matches;
use std::future::pending;
use std::sync::Arc;
use std::task::Poll;

use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use voussoir_cache::CacheEvent;
use voussoir_cache::write_behind::{
    BatchError, QueueError, Store, Write, WriteBehind, WriteBehindBuilder,
};

use crate::support::{Mode, Polled, SEC, all_modes, modes, started, tokio_clock};

/// Values that make their whole batch fail or hang.
const LOCKED: u32 = 1_000_000;
const INVALID: u32 = 2_000_000;
const HANGS: u32 = 3_000_000;

type Batch = Vec<Write<u32, u32>>;

/// A store that takes a second for each call.
#[derive(Clone, Default)]
struct Database {
    calls: Arc<Mutex<Vec<Batch>>>,
    /// Each running call holds a clone of this.
    pool: Arc<()>,
}

impl Store<u32, u32> for Database {
    type Error = &'static str;

    async fn write_batch(&self, writes: &[Write<u32, u32>]) -> Result<(), BatchError<Self::Error>> {
        let _connection = Arc::clone(&self.pool);
        self.calls.lock().push(writes.to_vec());
        sleep(SEC).await;

        match writes.iter().filter_map(|write| write.value).max() {
            Some(LOCKED) => Err("locked".into()),
            Some(INVALID) => Err("invalid".into()),
            Some(HANGS) => pending().await,
            _ => Ok(()),
        }
    }

    fn is_permanent(error: &Self::Error) -> bool {
        *error == "invalid"
    }
}

fn start(options: WriteBehindBuilder<u32, u32>) -> (WriteBehind<u32, u32>, Database) {
    let database = Database::default();
    let queue = options.clock(tokio_clock()).build(database.clone(), tokio::spawn).unwrap();
    (queue, database)
}

#[tokio::test(start_paused = true)]
async fn close_writes_pending_changes_and_refuses_new_ones() {
    for mode in all_modes() {
        let (queue, _) = start(mode.builder().batch_size(1).capacity(1));
        queue.put(1, 1).unwrap();
        let mut waiting = started(queue.put_async(2, 2));

        let close = started(queue.close(5 * SEC));
        assert!(waiting.is_woken());
        assert_matches!(waiting.poll(), Poll::Ready(Err(QueueError::Closed { key: 2, .. })));
        drop(close);

        queue.close(5 * SEC).await.unwrap();
        let refusal = queue.put(1, 1).unwrap_err();
        assert!(refusal.to_string().starts_with("write queue closed"), "{refusal}");
        assert_matches!(queue.delete_async(1).await, Err(QueueError::Closed { value: None, .. }));
        assert_matches!(queue.put_and_flush(1, 1).err(), Some(QueueError::Closed { .. }));
        assert_eq!((queue.stats().written, queue.stats().rejected), (1, 4));
    }
}

#[tokio::test(start_paused = true)]
async fn close_cancels_a_hanging_call_and_hands_back_the_backlog() {
    for mode in all_modes() {
        let (queue, database) = start(mode.builder());
        let idle = Arc::strong_count(&database.pool);
        (0..1000).for_each(|key| queue.put(key, if key == 0 { HANGS } else { key }).unwrap());
        let start = Instant::now();

        let (flushed, closed) = tokio::join!(queue.flush(), queue.close(20 * SEC));
        let keys: Vec<_> = closed.unwrap_err().unwritten.iter().map(|write| write.key).collect();
        let unwritten = if mode == Mode::Unordered { 128 } else { 1000 };
        assert_eq!(keys, (0..unwritten).collect::<Vec<_>>());
        assert_eq!((flushed.unwrap_err().pending, start.elapsed()), (keys.len(), 20 * SEC));
        assert_eq!(Arc::strong_count(&database.pool), idle);

        let calls = database.calls.lock().len();
        assert_eq!(queue.close(SEC).await.unwrap_err().unwritten, [], "only once");
        sleep(60 * SEC).await;
        assert_eq!(database.calls.lock().len(), calls);
    }
}

#[tokio::test(start_paused = true)]
async fn a_close_that_is_dropped_at_any_poll_loses_nothing() {
    for polls in 1..6 {
        for mode in all_modes() {
            let (queue, _) = start(mode.builder());
            queue.put(1, HANGS).unwrap();

            let mut unwritten = Vec::new();
            let mut close = Polled::new(queue.close(SEC));
            for _ in 0..polls {
                while !close.is_woken() {
                    sleep(SEC / 100).await;
                }
                if let Poll::Ready(result) = close.poll() {
                    unwritten = result.unwrap_err().unwritten;
                    break;
                }
            }
            drop(close);

            unwritten.extend(queue.close(SEC).await.unwrap_err().unwritten);
            assert_eq!(unwritten.len(), 1, "{polls} polls");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_increment_that_was_sent_comes_back_with_its_id() {
    for mode in modes() {
        let (queue, database) = start(mode.builder().merge(|sum, more| *sum += more));
        queue.put(1, LOCKED).unwrap();
        sleep(2 * SEC).await;
        queue.put(1, 1).and(queue.put(1, 2)).unwrap();

        let unwritten = queue.close(5 * SEC).await.unwrap_err().unwritten;
        let values: Vec<_> = unwritten.iter().map(|it| (it.value, it.attempt > 1)).collect();
        assert_eq!(values, [(Some(LOCKED), true), (Some(3), false)]);
        assert_eq!(unwritten[0].id, database.calls.lock()[0][0].id);
    }
}

/// The list of abandoned changes is full when `close` begins, and another task keeps flushing.
#[tokio::test(start_paused = true)]
async fn close_returns_all_changes_that_it_abandons() {
    for mode in all_modes() {
        let (queue, database) = start(mode.builder().batch_size(1).capacity(2));
        for key in 0..4 {
            queue.put_async(key, INVALID).await.unwrap();
        }

        let flushes = async {
            sleep(SEC / 2).await;
            loop {
                _ = queue.flush_within(SEC / 10).await;
                sleep(SEC / 10).await;
            }
        };
        let closed =
            tokio::select! { closed = queue.close(5 * SEC) => closed, never = flushes => never };

        let ids: Vec<_> = closed.unwrap_err().abandoned.iter().map(|write| write.id).collect();
        let sent: Vec<_> = database.calls.lock().iter().map(|batch| batch[0].id).collect();
        assert_eq!(ids, sent);
        assert_eq!(ids.len(), 4);
    }
}

#[tokio::test(start_paused = true)]
async fn changes_count_as_lost_unless_close_has_handed_them_back() {
    for mode in all_modes() {
        for (finishes, expected) in [(true, 0), (false, 1)] {
            let lost = Arc::new(Mutex::new(0));
            let count = Arc::clone(&lost);
            let options = mode.builder().clock(tokio_clock()).observer(move |event| {
                if let CacheEvent::WritesLost { changes, .. } = event {
                    *count.lock() += changes;
                }
            });
            let mut tasks = JoinSet::new();
            let queue = options.build(Database::default(), |task| tasks.spawn(task)).unwrap();
            queue.put(1, LOCKED).unwrap();

            timeout(SEC / 2, queue.close(5 * SEC)).await.unwrap_err();
            if finishes {
                assert_eq!(queue.close(SEC).await.unwrap_err().unwritten.len(), 1);
            }
            drop(queue);
            tasks.shutdown().await;
            assert_eq!(*lost.lock(), expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_key_that_blocks_the_queue_is_named() {
    for mode in [Mode::Ordered, Mode::Exact] {
        for blocker in [0, 1, 70, 127, 300] {
            let named = Arc::new(Mutex::new(None));
            let latest = Arc::clone(&named);
            let (queue, _) = start(mode.builder().observer(move |event| {
                if let CacheEvent::BatchFailed { key, .. } = event {
                    *latest.lock() = Some(**key);
                }
            }));

            (0..1000)
                .for_each(|key| queue.put(key, if key == blocker { LOCKED } else { 1 }).unwrap());
            sleep(600 * SEC).await;
            assert_eq!(*named.lock(), Some(blocker));

            let unwritten = queue.close(SEC).await.unwrap_err().unwritten;
            assert!(unwritten.iter().map(|write| write.key).eq(blocker..1000));
        }
    }
}
