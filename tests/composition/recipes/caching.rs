//! Tests the documented advice for keeping a cache consistent with its database, including the five
//! caching patterns.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use voussoir::cache::write_behind::{BatchError, Store, Write, WriteBehind};
use voussoir::cache::{Cache, CacheEvent, Update};
use voussoir::redis::{CacheInvalidator, Redis};

use crate::service::{MS, SECOND};

type TestResult<T = ()> = Result<T, Box<dyn Error>>;
type Names = Cache<u32, Option<String>>;

/// The network delay to or from the database.
const ONE_WAY: Duration = Duration::from_millis(100);
const TTL: Duration = Duration::from_mins(5);

/// A database with one row, which has the key 7.
#[derive(Clone)]
struct Database(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    name: Option<String>,
    reads: u32,
    /// Writes take turns on this connection.
    connection: Arc<tokio::sync::Mutex<()>>,
    stalls_until: Option<Instant>,
    loses_replies_to_writes: bool,
    error_for_batches: Option<ErrorKind>,
}

impl Database {
    fn with_ada() -> Self {
        let state = State { name: Some("Ada".to_owned()), ..State::default() };
        Self(Arc::new(Mutex::new(state)))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// Reads the row. The reply takes long enough for a whole write to finish in the meantime.
    async fn read(self) -> io::Result<Option<String>> {
        self.state().reads += 1;
        let name = self.state().name.clone();
        sleep(3 * ONE_WAY).await;
        Ok(name)
    }

    async fn write(self, name: &str) -> io::Result<()> {
        let connection = Arc::clone(&self.state().connection);
        let stalls_until = self.state().stalls_until;
        let _connection = connection.lock().await;
        sleep_until(stalls_until.unwrap_or_else(Instant::now)).await;

        sleep(ONE_WAY).await;
        self.state().name = Some(name.to_owned());

        sleep(ONE_WAY).await;
        if self.state().loses_replies_to_writes {
            return Err(ErrorKind::ConnectionReset.into());
        }
        Ok(())
    }
}

impl Store<u32, String> for Database {
    type Error = io::Error;

    async fn write_batch(
        &self,
        writes: &[Write<u32, String>],
    ) -> Result<(), BatchError<io::Error>> {
        sleep(ONE_WAY).await;
        if let Some(kind) = self.state().error_for_batches {
            return Err(BatchError::All(kind.into()));
        }

        self.state().name.clone_from(&writes[0].value);
        Ok(())
    }

    fn is_permanent(error: &io::Error) -> bool {
        error.kind() == ErrorKind::InvalidData
    }
}

fn names() -> TestResult<Names> {
    as_shown_in! { "crates/cache/docs/patterns.md":
        let names =
            Cache::<u32, Option<String>>::builder(10_000).ttl(Duration::from_mins(5)).build()?;
    }
    Ok(names)
}

async fn read_through(names: &Names, database: &Database) -> TestResult<Option<String>> {
    let read_name = |_| database.clone().read();
    as_shown_in! { "crates/cache/docs/patterns.md":
        let name = names.get_or_load_async(&7, read_name).await?;
    }
    Ok(name)
}

async fn cache_aside(names: &Names, database: &Database) -> TestResult {
    let read_name = |_| database.clone().read();
    as_shown_in! { "crates/cache/docs/patterns.md":
        if names.get(&7).is_none() {
            names.insert(7, read_name(7).await?);
        }
    }
    Ok(())
}

/// Returns whether a read through the cache returns a different name than the database has.
async fn is_outdated(names: &Names, database: &Database) -> TestResult<bool> {
    let name = read_through(names, database).await?;
    Ok(name != database.state().name)
}

/// How a writer changes the name to Grace.
#[derive(Clone, Copy, Debug)]
enum Writer {
    Removes,
    WritesThrough,
    UsesInvalidator,
    // The remaining variants deliberately ignore the documented advice, to show that the tests can
    // detect an outdated cache.
    IgnoresCache,
    RemovesFirst,
    RemovesOnlyAfterSuccess,
    RemovesWithoutTask,
    RemovesWithoutTimeout,
}

const ADVISED_WRITERS: [Writer; 3] =
    [Writer::Removes, Writer::WritesThrough, Writer::UsesInvalidator];

impl Writer {
    async fn write(self, names: &Names, database: &Database) -> TestResult {
        let database = database.clone();
        let write_name = move |_, name| database.write(name);

        match self {
            Self::Removes => {
                as_shown_in! { "crates/cache/docs/patterns.md":
                    let names = names.clone();
                    let write = tokio::spawn(async move {
                        let result = timeout(Duration::from_secs(2), write_name(7, "Grace")).await;
                        names.remove(&7);
                        result?
                    });
                    write.await??;
                }
            }
            Self::WritesThrough => {
                as_shown_in! { "crates/cache/docs/patterns.md":
                    let names = names.clone();
                    let write = tokio::spawn(async move {
                        let result = timeout(Duration::from_secs(2), write_name(7, "Grace")).await;
                        match result {
                            Ok(Ok(())) => names.insert(7, Some("Grace".to_owned())),
                            _ => names.remove(&7),
                        };
                        result?
                    });
                    write.await??;
                }
            }
            Self::UsesInvalidator => {
                // This test has only one node, and local removals work without a server, so use a
                // dead address.
                let redis = Redis::connect_lazy("redis://127.0.0.1:1")?;
                let invalidator = CacheInvalidator::start(&redis, "names", names);
                as_shown_in! { "crates/redis/src/invalidation.rs":
                    let remover = invalidator.clone();
                    let write = tokio::spawn(async move {
                        let result = timeout(Duration::from_secs(2), write_name(7, "Grace")).await;
                        remover.remove(&7);
                        result?
                    });
                    write.await??;
                }
            }
            Self::IgnoresCache => write_name(7, "Grace").await?,
            Self::RemovesFirst => {
                names.remove(&7);
                write_name(7, "Grace").await?;
            }
            Self::RemovesOnlyAfterSuccess => {
                write_name(7, "Grace").await?;
                names.remove(&7);
            }
            Self::RemovesWithoutTask => {
                let result = write_name(7, "Grace").await;
                names.remove(&7);
                result?;
            }
            Self::RemovesWithoutTimeout => {
                let names = names.clone();
                tokio::spawn(write_name(7, "Grace").inspect(move |_| _ = names.remove(&7)))
                    .await??;
            }
        }
        Ok(())
    }
}

/// Starts a load at many different moments before, during, and after a write. Returns how many of
/// these interleavings leave the old name in the cache.
async fn outdated_orders(writer: Writer) -> TestResult<u32> {
    let mut outdated = 0;
    for start in (25..700).step_by(50) {
        let names = names()?;
        let database = Database::with_ada();

        let read = sleep(start * MS).then(|()| read_through(&names, &database));
        let write = sleep(400 * MS).then(|()| writer.write(&names, &database));
        tokio::try_join!(read, write)?;

        outdated += u32::from(is_outdated(&names, &database).await?);
    }
    Ok(outdated)
}

#[tokio::test(start_paused = true)]
async fn a_concurrent_load_leaves_no_old_value_if_writers_update_the_cache_last() -> TestResult {
    for writer in ADVISED_WRITERS {
        assert_eq!(outdated_orders(writer).await?, 0, "{writer:?}");
    }
    for writer in [Writer::IgnoresCache, Writer::RemovesFirst] {
        assert!(outdated_orders(writer).await? > 0, "{writer:?}");
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_lost_reply_leaves_no_old_value_if_writers_remove_the_key_after_an_error() -> TestResult {
    let is_outdated_after = async |writer: Writer| {
        let names = names()?;
        let database = Database::with_ada();
        read_through(&names, &database).await?;

        database.state().loses_replies_to_writes = true;
        assert!(writer.write(&names, &database).await.is_err());
        is_outdated(&names, &database).await
    };

    for writer in ADVISED_WRITERS {
        assert!(!is_outdated_after(writer).await?, "{writer:?}");
    }
    assert!(is_outdated_after(Writer::RemovesOnlyAfterSuccess).await?);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_canceled_request_leaves_no_old_value_if_it_writes_in_a_task() -> TestResult {
    let is_outdated_after = async |writer: Writer| {
        let names = names()?;
        let database = Database::with_ada();
        read_through(&names, &database).await?;

        let before_reply = ONE_WAY * 3 / 2;
        assert!(timeout(before_reply, writer.write(&names, &database)).await.is_err());
        sleep(ONE_WAY).await;
        is_outdated(&names, &database).await
    };

    for writer in ADVISED_WRITERS {
        assert!(!is_outdated_after(writer).await?, "{writer:?}");
    }
    assert!(is_outdated_after(Writer::RemovesWithoutTask).await?);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_write_that_commits_after_its_timeout_is_seen_once_the_ttl_expires() -> TestResult {
    for (names, stays_outdated) in [(names()?, false), (Names::new(10_000), true)] {
        let database = Database::with_ada();
        database.state().stalls_until = Some(Instant::now() + 5 * SECOND);
        assert!(Writer::Removes.write(&names, &database).await.is_err());

        read_through(&names, &database).await?;
        database.state().name = Some("Grace".to_owned());
        assert!(is_outdated(&names, &database).await?);

        sleep(TTL).await;
        assert_eq!(is_outdated(&names, &database).await?, stays_outdated);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn writes_do_not_pile_up_in_a_stall_if_their_tasks_have_a_timeout() -> TestResult {
    let recovers = async |writer: Writer| {
        let names = names()?;
        let database = Database::with_ada();
        let end = Instant::now() + 20 * SECOND;
        database.state().stalls_until = Some(end);

        // Each client hangs up after 300 ms, and the next one arrives.
        while Instant::now() < end + 10 * SECOND {
            let next = Instant::now() + 3 * ONE_WAY;
            _ = timeout(3 * ONE_WAY, writer.write(&names, &database)).await;
            sleep_until(next).await;
        }
        TestResult::Ok(timeout(SECOND, writer.write(&names, &database)).await.is_ok())
    };

    assert!(recovers(Writer::Removes).await?);
    assert!(recovers(Writer::WritesThrough).await?);
    assert!(!recovers(Writer::RemovesWithoutTimeout).await?);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_running_refresh_stores_no_old_value_if_the_writer_removes_the_key() -> TestResult {
    for (writer, ends_outdated) in [(Writer::Removes, false), (Writer::IgnoresCache, true)] {
        as_shown_in! { "crates/cache/docs/patterns.md":
            let names = Cache::<u32, Option<String>>::builder(10_000)
                .ttl(Duration::from_mins(5))
                .refresh_ahead(Duration::from_mins(1))
                .background_timeout(Duration::from_secs(20))
                .build()?;
        }
        let database = Database::with_ada();
        read_through(&names, &database).await?;

        // Keep reading until a read starts the refresh, which happens at random. If no read started
        // one, the value would expire, and the next read would hit the 1 ms timeout.
        while database.state().reads == 1 {
            timeout(MS, read_through(&names, &database)).await??;
            sleep(ONE_WAY / 2).await;
        }
        writer.write(&names, &database).await?;

        sleep(SECOND).await;
        assert_eq!(is_outdated(&names, &database).await?, ends_outdated, "{writer:?}");
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn cache_aside_keeps_an_old_value_for_one_ttl_if_the_row_changes_during_the_query()
-> TestResult {
    for row_changes in [false, true] {
        let names = names()?;
        let database = Database::with_ada();

        let read = cache_aside(&names, &database);
        if row_changes {
            tokio::try_join!(read, Writer::Removes.write(&names, &database))?;
        } else {
            read.await?;
        }
        assert_eq!(is_outdated(&names, &database).await?, row_changes);

        sleep(TTL).await;
        assert!(!is_outdated(&names, &database).await?);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn write_through_can_cache_an_old_value_if_writes_overlap() -> TestResult {
    let is_outdated_after = async |first_writer: Writer, second_start: Duration| {
        let names = names()?;
        let database = Database::with_ada();

        // The second writer has a faster connection, so it can finish while the first still waits
        // for its reply.
        let second_write = async {
            sleep(second_start).await;
            database.state().name = Some("Edsger".to_owned());
            names.insert(7, Some("Edsger".to_owned()));
            Ok(())
        };
        tokio::try_join!(first_writer.write(&names, &database), second_write)?;
        is_outdated(&names, &database).await
    };

    let before_reply = ONE_WAY * 3 / 2;
    let after_reply = ONE_WAY * 3;
    assert!(!is_outdated_after(Writer::WritesThrough, after_reply).await?);
    assert!(is_outdated_after(Writer::WritesThrough, before_reply).await?);
    assert!(!is_outdated_after(Writer::Removes, before_reply).await?);
    Ok(())
}

fn write_behind(names: &Names, database: &Database) -> TestResult<WriteBehind<u32, String>> {
    as_shown_in! { "crates/cache/docs/patterns.md":
        let cache = names.clone();
        let options = WriteBehind::builder().ordered().observer(move |event| {
            if let CacheEvent::WriteAbandoned { key, .. } = event {
                cache.remove(*key);
            }
        });
    }
    Ok(options.build(database.clone(), tokio::spawn)?)
}

#[tokio::test(start_paused = true)]
async fn an_observer_removes_a_rejected_value_from_the_cache() -> TestResult {
    for has_observer in [true, false] {
        let names = names()?;
        let database = Database::with_ada();
        database.state().error_for_batches = Some(ErrorKind::InvalidData);
        let writes = if has_observer {
            write_behind(&names, &database)?
        } else {
            WriteBehind::builder().ordered().build(database.clone(), tokio::spawn)?
        };

        writes.put(7, "Grace".to_owned())?;
        let load = async |id| writes.get(&id, || database.clone().read()).await;
        names.get_or_load_scoped_async(&7, load).await?;

        sleep(SECOND).await;
        assert_eq!(is_outdated(&names, &database).await?, !has_observer);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn write_behind_needs_a_loader_that_reads_the_queue_and_a_close_before_exit() -> TestResult {
    let names = names()?;
    let database = Database::with_ada();
    let read_name = |_| database.clone().read();
    read_through(&names, &database).await?;

    let writes = write_behind(&names, &database)?;
    as_shown_in! { "crates/cache/docs/patterns.md":
        writes.put(7, "Grace".to_owned())?;
        names.remove(&7);

        let load = async |id| writes.get(&id, || read_name(id)).await;
        let name = names.get_or_load_scoped_async(&7, load).await?;
    }
    assert_eq!(name.as_deref(), Some("Grace"));

    // The change has not reached the database yet, so a program that exited here would lose it.
    assert_eq!(database.state().name.as_deref(), Some("Ada"));
    as_shown_in! { "crates/cache/docs/patterns.md":
        if let Err(error) = writes.close(Duration::from_secs(20)).await {
            eprintln!("not written: {:?}", error.unwritten);
            for write in &error.abandoned {
                eprintln!("invalid: {} = {:?}: {}", write.key, write.value, write.error);
            }
        }
    }
    assert_eq!(database.state().name.as_deref(), Some("Grace"));

    // As a control, use a loader that bypasses the write-behind queue. The loader caches the old
    // row, which stays cached after the write.
    let writes = WriteBehind::builder().ordered().build(database.clone(), tokio::spawn)?;
    writes.put(7, "Edsger".to_owned())?;
    names.remove(&7);
    read_through(&names, &database).await?;
    writes.flush_within(20 * SECOND).await?;
    assert!(is_outdated(&names, &database).await?);
    Ok(())
}

/// One counter, and the ids of the changes that it includes.
#[derive(Clone, Default)]
struct Counter(Arc<Mutex<(u64, Vec<u64>)>>);

impl Counter {
    async fn read(&self, mut ids: Vec<u64>) -> io::Result<(u64, Vec<u64>)> {
        sleep(ONE_WAY).await;
        let (count, applied) = self.0.lock().unwrap().clone();
        ids.retain(|id| applied.contains(id));

        sleep(ONE_WAY).await;
        Ok((count, ids))
    }
}

impl Store<u32, u64> for Counter {
    type Error = io::Error;

    async fn write_batch(&self, writes: &[Write<u32, u64>]) -> Result<(), BatchError<io::Error>> {
        sleep(ONE_WAY).await;
        for write in writes {
            let (count, applied) = &mut *self.0.lock().unwrap();
            *count = write.value.map_or(0, |more| *count + more);
            applied.push(write.id);
        }

        sleep(ONE_WAY).await;
        Ok(())
    }

    fn is_permanent(_: &io::Error) -> bool {
        false
    }
}

#[tokio::test(start_paused = true)]
async fn a_cached_counter_is_exact_only_if_its_loader_checks_the_ids() -> TestResult {
    let counter = Counter::default();
    let options = WriteBehind::builder().ordered().merge(|sum: &mut u64, more| *sum += more);
    let views = options.build(counter.clone(), tokio::spawn)?;

    let counts = Cache::<u32, u64>::new(10);
    let read_count = |_, ids| counter.read(ids);
    let mut expected = 0;
    let mut wrong_with_get = 0;
    for step in 0..20 {
        if step % 5 == 4 {
            views.delete(7)?;
            expected = 0;
        }
        views.put(7, 1)?;
        counts.remove(&7);
        expected += 1;

        // Read at many different moments before, during, and after the write.
        sleep(step * 25 * MS).await;
        let read_with_ids = async {
            as_shown_in! { "crates/cache/docs/patterns.md":
                let load = async |page| {
                    let mut pending = views.pending(&page);
                    let ids: Vec<_> = pending.iter().map(|write| write.id).collect();

                    let (stored, applied) = read_count(page, ids).await?;
                    pending.retain(|write| !applied.contains(&write.id));
                    io::Result::Ok(pending.iter().fold(stored, |sum, it| it.value.map_or(0, |n| sum + n)))
                };
                let count = counts.get_or_load_scoped_async(&7, load).await?;
            }
            TestResult::Ok(count)
        };
        let read_row = async || read_count(7, Vec::new()).await.map(|(count, _)| Some(count));
        let (with_ids, with_get) = tokio::join!(read_with_ids, views.get(&7, read_row));

        assert_eq!(with_ids?, expected, "step {step}");
        wrong_with_get += u32::from(with_get? != Some(expected));
    }
    assert!(wrong_with_get > 0);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn write_behind_can_lose_the_latest_change_if_two_queues_write_the_same_key() -> TestResult {
    for (is_one_queue, stored) in [(true, "Edsger"), (false, "Grace")] {
        let database = Database::with_ada();
        let new_queue = || WriteBehind::builder().ordered().build(database.clone(), tokio::spawn);
        let first = new_queue()?;
        let second = if is_one_queue { first.clone() } else { new_queue()? };

        first.put(7, "Grace".to_owned())?;
        second.put(7, "Edsger".to_owned())?;
        second.flush_within(20 * SECOND).await?;
        first.flush_within(20 * SECOND).await?;

        assert_eq!(database.state().name.as_deref(), Some(stored));
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn write_behind_retries_a_failed_write_unless_the_error_is_permanent() -> TestResult {
    // The store's `is_permanent` returns `true` only for `InvalidData`.
    for (error, stored) in [(ErrorKind::PermissionDenied, "Grace"), (ErrorKind::InvalidData, "Ada")]
    {
        let database = Database::with_ada();
        let writes = WriteBehind::builder().ordered().build(database.clone(), tokio::spawn)?;

        database.state().error_for_batches = Some(error);
        writes.put(7, "Grace".to_owned())?;
        assert!(writes.flush_within(600 * SECOND).await.is_err());

        database.state().error_for_batches = None;
        writes.flush_within(20 * SECOND).await?;
        assert_eq!(database.state().name.as_deref(), Some(stored));
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_deleted_row_is_served_as_a_stale_value_unless_the_loader_returns_none() -> TestResult {
    for (missing_row, served) in [(Ok(None), None), (Err("no such row"), Some("Ada"))] {
        let names =
            Names::builder(10).ttl(TTL).keep_stale(10 * TTL).background_timeout(SECOND).build()?;
        names.insert(7, Some("Ada".to_owned()));
        sleep(TTL + SECOND).await;

        let name = names.get_or_stale_async(&7, SECOND, async move |_| missing_row).await?;
        assert_eq!(name.value.as_deref(), served);
        assert_eq!(names.get_stale(&7).flatten().as_deref(), served);
    }
    Ok(())
}

type Feeds = Cache<&'static str, Vec<u32>>;

fn push_to_feeds(feeds: &Feeds, post: u32) {
    as_shown_in! { "src/guide/designs.md":
        for follower in ["ada", "bob"] {
            feeds.update(follower, |feed| match feed {
                Some(feed) =>
                    Update::Change([post].iter().chain(feed).take(500).copied().collect()),
                None => Update::Remove,
            });
        }
    }
}

#[test]
fn a_feed_that_is_loading_misses_a_new_post_unless_the_writer_invalidates_the_feed() {
    let feed_after = |push: fn(&Feeds, u32)| {
        let feeds = Feeds::new(10);

        // Simulate post 2 being stored and pushed while the load is running, after its query has
        // read the table.
        feeds.get_or_insert_with(&"ada", |_| {
            push(&feeds, 2);
            vec![1]
        });
        feeds.get_or_insert_with(&"ada", |_| vec![2, 1])
    };

    assert_eq!(feed_after(push_to_feeds), [2, 1]);
    assert_eq!(feed_after(|feeds, _| _ = feeds.update("ada", |_| Update::Keep)), [1]);
}

#[test]
fn sorting_and_deduplicating_a_cached_feed_removes_a_post_that_was_added_twice() {
    let feeds = Feeds::new(10);
    feeds.insert("ada", vec![2, 1]);
    push_to_feeds(&feeds, 1);

    let mut feed = feeds.get(&"ada").unwrap();
    assert_eq!(feed, [1, 2, 1]);

    as_shown_in! { "src/guide/designs.md":
        feed.sort_by(|a, b| b.cmp(a));
        feed.dedup();
    }
    assert_eq!(feed, [2, 1]);
}
