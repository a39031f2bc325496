//! The life of a queue's task: how it starts, how it ends, and what `close` does once it is gone.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Barrier};
use std::task::Poll;
use std::time::Duration;
use std::{assert_matches, thread};

use futures_executor::block_on;
use futures_util::FutureExt;
use futures_util::lock::Mutex;
use tokio::runtime::Builder;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use voussoir_cache::write_behind::{
    BatchError, FlushError, QueueError, Store, Write, WriteBehind, WriteBehindBuilder, WriteError,
};
use voussoir_core::ManualClock;

use crate::support::{Mode, SEC, all_modes, build_with_task, started, tokio_clock};

const MS: Duration = Duration::from_millis(1);

/// A store whose calls take 20 ms.
#[derive(Clone, Default)]
struct Database {
    rows: Arc<AtomicUsize>,
    /// Each running call holds a clone of this.
    pool: Arc<()>,
}

impl Database {
    fn rows(&self) -> usize {
        self.rows.load(Relaxed)
    }

    fn copies(&self) -> usize {
        Arc::strong_count(&self.rows)
    }

    fn running_calls(&self) -> usize {
        Arc::strong_count(&self.pool) - self.copies()
    }
}

impl Store<u32, ()> for Database {
    type Error = &'static str;

    async fn write_batch(&self, writes: &[Write<u32, ()>]) -> Result<(), BatchError<Self::Error>> {
        let _connection = Arc::clone(&self.pool);
        sleep(20 * MS).await;
        self.rows.fetch_add(writes.len(), Relaxed);
        Ok(())
    }

    fn is_permanent(_: &Self::Error) -> bool {
        false
    }
}

/// Returns a queue with 1,000 pending rows, and its task.
fn start(options: WriteBehindBuilder<u32, ()>) -> (WriteBehind<u32, ()>, Database, JoinSet<()>) {
    let database = Database::default();
    let (queue, task) = build_with_task(options.clock(tokio_clock()), database.clone());
    (0..1000).for_each(|key| queue.put(key, ()).unwrap());
    (queue, database, JoinSet::from_iter([task]))
}

#[tokio::test(start_paused = true)]
async fn the_task_ends_after_close() {
    for mode in all_modes() {
        let (queue, database, task) = start(mode.builder());
        sleep(30 * MS).await;

        queue.close(SEC).await.unwrap();
        timeout(MS, task.join_all()).await.unwrap();
        assert_eq!(database.rows(), 1000);
    }
}

#[tokio::test(start_paused = true)]
async fn after_the_last_handle_the_task_writes_all_rows_and_ends() {
    for mode in all_modes() {
        let (queue, database, task) = start(mode.builder().interval(60 * SEC));
        let last = queue.clone();
        drop(queue);
        let result = last.put_and_flush(1000, ()).unwrap();
        last.put(1001, ()).unwrap();
        drop(last);

        result.await.unwrap();
        timeout(SEC, task.join_all()).await.unwrap();
        assert_eq!((database.rows(), database.copies()), (1002, 1));
    }
}

/// The call's reply and the timeout of `close` are due at the same time.
#[tokio::test(start_paused = true)]
async fn the_task_does_not_poll_the_store_after_close_has_timed_out() {
    let database = Database::default();
    let options = Mode::Ordered.builder().clock(tokio_clock());
    let (queue, task) = build_with_task(options, database.clone());
    queue.put(1, ()).unwrap();
    let mut close = started(queue.close(20 * MS));
    let mut task = started(task);
    sleep(20 * MS).await;

    assert!(close.poll().is_pending() && task.poll().is_ready());
    assert_matches!(close.poll(), Poll::Ready(Err(error)) if error.unwritten.len() == 1);
    assert_eq!(database.rows(), 0);
}

/// A store whose calls take turns on one connection, and block their thread.
struct Blocking {
    /// The keys that the store has received.
    connection: Arc<Mutex<Vec<u32>>>,
    /// The first call waits here twice, so that the test can act in between.
    pause: Arc<Barrier>,
    result: Result<(), &'static str>,
}

impl Store<u32, ()> for Blocking {
    type Error = &'static str;

    async fn write_batch(&self, writes: &[Write<u32, ()>]) -> Result<(), BatchError<Self::Error>> {
        let mut keys = self.connection.lock().await;
        if keys.is_empty() {
            self.pause.wait();
            self.pause.wait();
        }
        keys.extend(writes.iter().map(|write| write.key));
        Ok(self.result?)
    }

    fn is_permanent(_: &Self::Error) -> bool {
        true
    }
}

/// Lets `close` time out during the first of three calls. Returns its error, and the keys that the
/// store has received.
fn close_during_a_blocking_call(
    mode: Mode,
    result: Result<(), &'static str>,
) -> (FlushError<u32, ()>, Vec<u32>) {
    let clock = ManualClock::new();
    let connection = Arc::new(Mutex::new(Vec::new()));
    let pause = Arc::new(Barrier::new(2));
    let store = Blocking { connection: Arc::clone(&connection), pause: Arc::clone(&pause), result };
    let (queue, mut task) = build_with_task(mode.builder().batch_size(1).clock(&clock), store);
    (0..3).for_each(|key| queue.put(key, ()).unwrap());
    let mut close = started(queue.close(SEC));

    // In an unordered queue, a second call gets in line for the connection.
    let busy = connection.try_lock().unwrap();
    (0..2).for_each(|_| assert_eq!((&mut task).now_or_never(), None));
    drop(busy);
    let writer = thread::spawn(|| block_on(task));

    pause.wait();
    clock.advance(SEC);
    assert!(close.poll().is_pending());
    pause.wait();
    writer.join().unwrap();

    let Poll::Ready(Err(error)) = close.poll() else { panic!("`close` has handed nothing back") };
    (error, connection.try_lock().unwrap().clone())
}

#[test]
fn a_call_in_line_stays_unwritten_once_close_has_timed_out() {
    let (_, received) = close_during_a_blocking_call(Mode::Unordered, Ok(()));
    assert_eq!(received, [0]);
}

#[test]
fn a_reply_counts_until_close_hands_its_changes_back() {
    for (mode, result) in all_modes().flat_map(|mode| [(mode, Ok(())), (mode, Err("invalid"))]) {
        let (error, _) = close_during_a_blocking_call(mode, result);

        let unwritten: Vec<_> = error.unwritten.iter().map(|write| write.key).collect();
        assert_eq!(unwritten, [1, 2]);
        assert_eq!(error.abandoned.len(), usize::from(result.is_err()));
    }
}

/// With this backoff, `close` would be too late if the canceled call counted as a failure.
#[tokio::test(start_paused = true)]
async fn close_takes_the_place_of_an_aborted_task() {
    for (mode, delay) in all_modes().flat_map(|mode| [(mode, None), (mode, Some(30 * MS))]) {
        let (queue, database, mut task) = start(mode.builder().backoff(10 * SEC));
        if let Some(delay) = delay {
            sleep(delay).await;
        }
        task.shutdown().await;

        queue.close(SEC).await.unwrap();
        assert_eq!((database.rows(), queue.stats().failures), (1000, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn close_goes_on_if_its_writer_is_dropped() {
    for mode in all_modes() {
        let (queue, database, mut task) = start(mode.builder());
        let abort = sleep(30 * MS).then(|()| task.shutdown());
        let impatient = timeout(70 * MS, queue.close(SEC));

        let ((), _, closed) = tokio::join!(biased; abort, impatient, queue.close(SEC));
        assert_eq!((closed.is_ok(), database.rows()), (true, 1000));
    }
}

#[tokio::test(start_paused = true)]
async fn without_its_task_a_queue_makes_nobody_wait() {
    for mode in all_modes() {
        let (queue, _, mut task) = start(mode.builder().capacity(1001));
        let mut result = started(queue.put_and_flush(1000, ()).unwrap());
        let mut producer = started(queue.put_async(1001, ()));
        let mut flush = started(queue.flush());
        task.shutdown().await;

        assert!(result.is_woken() && producer.is_woken() && flush.is_woken());
        assert_matches!(result.poll(), Poll::Ready(Err(WriteError::Unconfirmed)));
        assert_matches!(producer.poll(), Poll::Ready(Err(QueueError::Closed { .. })));
        assert_matches!(flush.poll(), Poll::Ready(Err(error)) if error.pending == 1001);
        assert_matches!(queue.put(0, ()), Err(QueueError::Closed { .. }));
    }
}

#[test]
fn close_writes_after_the_runtime_of_the_task_has_ended() {
    let runtime = || Builder::new_current_thread().enable_time().build().unwrap();
    for mode in all_modes() {
        let database = Database::default();
        let first = runtime();
        let queue = mode.builder().build(database.clone(), |task| first.spawn(task)).unwrap();

        queue.put(1, ()).unwrap();
        _ = first.block_on(queue.flush_within(MS));
        drop(first);

        runtime().block_on(queue.close(60 * SEC)).unwrap();
        assert_eq!(database.rows(), 1);
    }
}

/// Like a task of smol, a `JoinSet` cancels its task when it is dropped.
#[tokio::test(start_paused = true)]
async fn the_queue_keeps_the_handle_of_its_task() {
    let database = Database::default();
    let options = Mode::Ordered.builder().clock(tokio_clock());
    let queue = options.build(database.clone(), |task| JoinSet::from_iter([task])).unwrap();

    queue.put_and_flush(1, ()).unwrap().await.unwrap();
    queue.put(2, ()).unwrap();
    drop(queue);

    sleep(SEC).await;
    assert_eq!((database.rows(), database.copies()), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn concurrency_sets_the_number_of_calls_and_flushes_add_one() {
    for concurrency in [1, 4] {
        let options = Mode::Unordered.builder().batch_size(10).concurrency(concurrency);
        let (queue, database, _task) = start(options);
        sleep(10 * MS).await;
        assert_eq!(database.running_calls(), concurrency);

        let _flushes = [started(queue.flush()), started(queue.flush())];
        sleep(MS).await;
        assert_eq!(database.running_calls(), concurrency + 1);
    }
}
