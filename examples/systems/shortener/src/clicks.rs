//! Counts clicks without delaying redirects: they are stored later, many at once. If the process is
//! killed, the clicks of the last second may be lost.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use common::jobs::{self, Jobs, QueueOptions};
use common::store::{Store, StoreError};
use common::time::now;
use common::{origin, robots};
use http::Method;
use http::header::{REFERER, USER_AGENT};
use voussoir::cache::write_behind::WriteBehind;
use voussoir::tower::Network;

use crate::link::Link;
use crate::tables::clicks::{self, Click, DeleteClicks, PORTION, Table};
use crate::tables::links;
use crate::visit::Visit;

/// The time to store the last clicks when the node stops.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);

/// The number of bytes that are stored of each text of a click.
const MAX_TEXT: usize = 512;

/// The clicks that are not in the database yet.
pub(crate) struct Clicks {
    queue: WriteBehind<i64, Click>,
    next_id: AtomicI64,
    store: Store,
    jobs: Jobs,
}

impl Clicks {
    pub(crate) fn new(store: Store, jobs: Jobs) -> Result<Self, common::Error> {
        let queue = WriteBehind::builder()
            .batch_size(1_000)
            .interval(Duration::from_millis(500))
            .capacity(100_000)
            .build(Table(store.clone()))?;
        // Nodes do not share a counter, but one of 2^63 starts.
        let start = (getrandom::u64()? >> 1).cast_signed();
        Ok(Self { queue, next_id: AtomicI64::new(start), store, jobs })
    }

    /// Counts a click on a link. Returns false if the link has had all the clicks that it allows.
    pub(crate) async fn admit(&self, link: &Link, visit: &Visit) -> Result<bool, StoreError> {
        let Some(max) = link.max_clicks else {
            self.count(&link.id, &link.domain, visit);
            return Ok(true);
        };
        // A limit must hold for all nodes together, and also for visitors who claim to be robots.
        let (name, (id, click)) = (link.name(), self.click(&link.id, &link.domain, visit));
        let write = self.store.write(move |db| {
            Box::pin(async move {
                let exists =
                    links::lock(db, &name).await?.is_some_and(|link| link.id == click.link);
                if !exists || clicks::total(db, &click.link).await? >= max {
                    return Ok(false);
                }
                clicks::insert(db, vec![(id, click)]).await.map(|()| true)
            })
        });
        write.await
    }

    /// Counts a click, unless the request comes from a program that only looks at the link.
    pub(crate) fn count(&self, link: &str, domain: &str, visit: &Visit) {
        if visit.method == Method::GET && !robots::is_automatic(&visit.headers) {
            let (id, click) = self.click(link, domain, visit);
            if self.queue.put(id, click).is_err() {
                tracing::debug!("lost a click, because the database is too slow");
            }
        }
    }

    /// Deletes the clicks of links, and returns their number.
    pub(crate) async fn delete(&self, links: &[&str]) -> Result<u64, StoreError> {
        let mut all = 0;
        for &link in links {
            let mut deleted = PORTION;
            while deleted == PORTION {
                let link = link.to_owned();
                deleted = self.store.write(|db| Box::pin(clicks::delete(db, link))).await?;
                all += deleted;
            }
        }
        Ok(all)
    }

    /// Stores the clicks that wait, and deletes the clicks of deleted links. Never returns.
    pub(crate) async fn run(&self) {
        // Each portion is a job of its own, because the time of a job is limited.
        let store = self.store.clone();
        self.jobs.spawn(QueueOptions::default(), move |job: DeleteClicks, _| {
            let store = store.clone();
            async move {
                let mut tx = store.db().begin().await?;
                if clicks::delete(&mut tx, job.0.clone()).await? >= PORTION {
                    jobs::enqueue(&mut tx, &job).await?;
                }
                Ok(tx.commit().await?)
            }
        });
        self.queue.run().await;
    }

    /// Stores all clicks, unless the database does not answer.
    pub(crate) async fn flush(&self) {
        if self.queue.flush_within(FLUSH_TIMEOUT).await.is_err() {
            tracing::warn!("some clicks are lost");
        }
    }

    /// Creates a click with its id.
    fn click(&self, link: &str, domain: &str, visit: &Visit) -> (i64, Click) {
        let short = |text: &str| text[..text.floor_char_boundary(MAX_TEXT)].to_owned();
        let network = Network::new(visit.address, if visit.address.is_ipv4() { 24 } else { 48 });
        let click = Click {
            link: link.to_owned(),
            domain: domain.to_owned(),
            at: now(),
            url: short(&format!(
                "{}{}",
                origin::own(&visit.headers).unwrap_or_default(),
                visit.uri
            )),
            agent: short(visit.header(USER_AGENT)),
            network: network.map(|network| network.to_string()).unwrap_or_default(),
            referrer: short(visit.header(REFERER)),
        };
        (self.next_id.fetch_add(1, Ordering::Relaxed) & i64::MAX, click)
    }
}
