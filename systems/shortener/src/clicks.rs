//! Counting is write-behind, so a redirect does not wait for the database.
//!
//! The clicks on a link are merged in memory, so a viral link causes about two increments per
//! second on each node, however many clicks it gets. The queue also holds the clicks during a
//! database outage. The price is that `kill -9` loses what is in the queue, which is normally the
//! last half second.
//!
//! The exception is a link with a click limit. Its clicks are written before we respond, because
//! the limit has to hold across all nodes.

use std::sync::Arc;
use std::time::Duration;

use common::db::{Db, DbError};
use common::metrics::register;
use common::{Error, time};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use voussoir::cache::write_behind::{BatchError, Store, Write, WriteBehind};

use crate::db;
use crate::db::clicks::Click;
use crate::db::counts::{Increment, Minute};
use crate::link::{Domain, Link, LinkId};
use crate::retention::Retention;
use crate::visit::Visit;

/// The maximum number of `(link, minute)` entries in the queue, which bounds memory use while the
/// database is down.
const CAPACITY: usize = 100_000;

/// The memory for the details of queued clicks, in bytes. Clicks that do not fit are still counted.
const DETAILS_CAPACITY: usize = 8 << 20;

/// The timeout for storing the last clicks when the node stops.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct Clicks {
    db: Db,
    queue: WriteBehind<(LinkId, Minute), Tally>,
    details_memory: Arc<Semaphore>,
    retention: Arc<Retention>,
    lost: Counter,
    without_details: Counter,
}

/// The queued clicks of one link in one minute.
#[derive(Clone)]
struct Tally {
    clicks: i64,
    /// The details of those clicks for which there was room. Each entry holds a permit for the
    /// bytes that it takes out of [`DETAILS_CAPACITY`], until the entry is stored.
    details: Vec<Arc<(Click, OwnedSemaphorePermit)>>,
}

impl Tally {
    fn merge(&mut self, later: Self) {
        self.clicks += later.clicks;
        self.details.extend(later.details);
    }
}

impl Clicks {
    pub(crate) fn new(
        db: Db,
        retention: Arc<Retention>,
        registry: &mut Registry,
    ) -> Result<Self, Error> {
        let tables = Tables { db: db.clone(), writer: getrandom::u64()?.cast_signed() };
        let queue = WriteBehind::builder()
            // The counts are independent of each other, so let them pass one whose row is locked.
            // An ordered queue would hold back the clicks on all links, and fail to store them if
            // the node stopped before the lock ended.
            .unordered()
            .merge(Tally::merge)
            // The interval is a trade-off. A crash normally loses the clicks of up to one interval,
            // and a popular link costs one write per interval.
            .interval(Duration::from_millis(500))
            // Keep batches small, because with SQLite, all other writes have to wait for each
            // batch.
            .batch_size(1_000)
            .capacity(CAPACITY)
            .build(tables, tokio::spawn)?;

        let metrics = registry.sub_registry_with_prefix("shortener");
        Ok(Self {
            db,
            queue,
            details_memory: Arc::new(Semaphore::new(DETAILS_CAPACITY)),
            retention,
            lost: register(metrics, "clicks_lost", "Clicks that did not fit into the queue"),
            without_details: register(metrics, "clicks_without_details", "Clicks only counted"),
        })
    }

    /// Counts a click on a link. Returns `false` if the link has a click limit, and has reached it
    /// or been deleted.
    pub(crate) async fn admit(&self, link: &Link, visit: &Visit) -> Result<bool, DbError> {
        if link.max_clicks.is_none() {
            self.count(&link.id, &link.domain, visit);
            return Ok(true);
        }

        // Lock and reread the link, because the cached copy may be out of date.
        let mut tx = self.db.begin().await?;
        let current = db::links::lock(&mut tx, &link.name()).await?;
        let Some(link) = current.filter(|current| current.id == link.id) else { return Ok(false) };

        let clicks = db::counts::of_link(&mut tx, &link.id).await?;
        if link.max_clicks.is_some_and(|max| clicks >= max) {
            return Ok(false);
        }

        // Count bots, too. Otherwise, any visitor could bypass the limit by claiming to be a bot.
        let (minute, details) = self.describe(&link.id, &link.domain, visit);
        db::counts::add(&mut tx, &[(link.id, minute, 1)]).await?;
        db::clicks::insert(&mut tx, &details).await?;
        tx.commit().await?;
        Ok(true)
    }

    /// Queues a click for counting, unless it comes from a bot or a prefetch.
    pub(crate) fn count(&self, link: &LinkId, domain: &Domain, visit: &Visit) {
        if visit.is_automatic() {
            return;
        }

        let (minute, details) = self.describe(link, domain, visit);
        let details = details.and_then(|click| self.reserve_memory(click));
        let tally = Tally { clicks: 1, details: Vec::from_iter(details) };

        // If the queue is full, drop the click instead of waiting (load shedding), because the
        // redirect matters more than its count.
        if self.queue.put((link.clone(), minute), tally).is_err() {
            self.lost.inc();
        }
    }

    /// Stores all clicks, and logs the counts that the database does not take in time.
    pub(crate) async fn close(&self) {
        let Err(error) = self.queue.close(CLOSE_TIMEOUT).await else { return };
        tracing::warn!(%error, "some clicks are lost");

        let unwritten =
            error.unwritten.iter().map(|it| (&it.key, &it.value, it.id, it.attempt - 1));
        let abandoned = error.abandoned.iter().map(|it| (&it.key, &it.value, it.id, it.attempts));
        for ((link, minute), tally, id, attempts) in unwritten.chain(abandoned) {
            let clicks = tally.as_ref().map_or(0, |tally| tally.clicks);
            tracing::warn!(
                link = link.0,
                minute = minute.0,
                clicks,
                id,
                attempts,
                "clicks not stored"
            );
        }
    }

    /// Returns the minute under which to count a click, and the details to store about it. The
    /// details are `None` if the client has used up its storage budget.
    fn describe(&self, link: &LinkId, domain: &Domain, visit: &Visit) -> (Minute, Option<Click>) {
        let now = time::now();
        let click = Click::new(link, domain, visit, now);
        if self.retention.admit_details(visit.client.network(), click.stored_bytes()) {
            return (Minute::at(now), Some(click));
        }

        // The client has used up its storage budget, so store no details, and count its clicks by
        // the hour. If they were counted by the minute, a flood across many links would add a row
        // for each link every minute.
        self.without_details.inc();
        (Minute::at(now).start_of_hour(), None)
    }

    fn reserve_memory(&self, click: Click) -> Option<Arc<(Click, OwnedSemaphorePermit)>> {
        let memory = Arc::clone(&self.details_memory);
        let Ok(permit) = memory.try_acquire_many_owned(click.stored_bytes()) else {
            self.without_details.inc();
            return None;
        };
        Some(Arc::new((click, permit)))
    }
}

/// The database tables to which the write-behind queue writes the clicks.
struct Tables {
    db: Db,
    /// A random id for this process. The process adds its queued clicks only to the rows of
    /// `click_counts` that carry this id, so that it can recognize a batch that it has already
    /// written.
    writer: i64,
}

impl Store<(LinkId, Minute), Tally> for Tables {
    type Error = DbError;

    /// Stores a batch of counts and details. Both SQL statements must be idempotent, because the
    /// queue retries a batch even if the commit succeeded and only the database's reply was lost.
    async fn write_batch(
        &self,
        writes: &[Write<(LinkId, Minute), Tally>],
    ) -> Result<(), BatchError<DbError>> {
        let mut increments = Vec::new();
        let mut details = Vec::new();
        for write in writes {
            let (link, minute) = &write.key;
            let Some(tally) = &write.value else { continue };

            increments.push(Increment {
                id: write.id,
                link,
                minute: *minute,
                clicks: tally.clicks,
            });
            details.extend(tally.details.iter().map(|queued| &queued.0));
        }

        let mut tx = self.db.begin().await?;
        db::counts::add_once(&mut tx, self.writer, &increments).await?;
        db::clicks::insert(&mut tx, details).await?;
        Ok(tx.commit().await?)
    }

    fn is_permanent(error: &DbError) -> bool {
        error.is_bad_row()
    }
}
