//! Caches a link's statistics, so that the readers on a node share one load from the database.
//!
//! A viral link's statistics page is public and reloads itself, and its queries cost far more than
//! a redirect. With a short TTL and single flight, the database load does not depend on the number
//! of readers. The load does not depend on the number of clicks either, because totals come from
//! the stored counts, and breakdowns from a sample of the newest clicks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use common::db::Db;
use common::{Error, Problem, client, time};
use serde::Serialize;
use url::Url;
use voussoir::cache::Cache;

use crate::db::clicks::Source;
use crate::db::counts::Minute;
use crate::db::{self, Page, Scope};
use crate::error::Result;
use crate::link::LinkId;
use crate::visit::browser;

/// How long statistics are cached. This is short enough for them to look live. However many
/// visitors watch a link, a node loads its statistics only once in this time.
const TTL: Duration = Duration::from_secs(2);

/// The sample of newest clicks from which the breakdowns by referrer, browser, and network are
/// computed.
const SAMPLE: Page = Page { size: 1_000, number: 1 };

#[derive(Serialize)]
pub(crate) struct Statistics {
    total: i64,
    /// The clicks in each of the last 24 hours, the oldest first.
    hours: Vec<i64>,
    referrers: Vec<(String, usize)>,
    agents: Vec<(String, usize)>,
    networks: usize,
}

pub(crate) struct StatisticsCache {
    db: Db,
    entries: Cache<LinkId, Arc<Statistics>>,
}

impl StatisticsCache {
    pub(crate) fn new(db: Db) -> Result<Self, Error> {
        // A small cache is enough, because few links have their statistics read within one TTL.
        Ok(Self { db, entries: Cache::builder(1_000).ttl(TTL).build()? })
    }

    pub(crate) async fn get(&self, link: &LinkId) -> Result<Arc<Statistics>> {
        let load = |link| client::inherit(load(self.db.clone(), link));

        self.entries
            .get_or_load_async(link, load)
            .await
            .map_err(|error| error.into_loader_error(Problem::unavailable))
    }
}

async fn load(db: Db, link: LinkId) -> Result<Arc<Statistics>> {
    let by_age = db::counts::by_hours_ago(&db, &link, Minute::at(time::now())).await?;
    let sample = db::clicks::list(&db, &Source::Link(link), &Scope::default(), SAMPLE).await?;

    Ok(Arc::new(Statistics {
        total: by_age.values().sum(),
        hours: (0..24).rev().map(|ago| by_age.get(&ago).copied().unwrap_or(0)).collect(),
        referrers: most_frequent(sample.iter().map(|click| site(&click.referrer))),
        agents: most_frequent(sample.iter().map(|click| browser(&click.agent).to_owned())),
        networks: sample.iter().map(|click| &click.network).collect::<HashSet<_>>().len(),
    }))
}

/// Returns the five most frequent names, with their counts.
fn most_frequent(names: impl Iterator<Item = String>) -> Vec<(String, usize)> {
    let mut counts = BTreeMap::new();
    for name in names {
        *counts.entry(name).or_insert(0) += 1;
    }

    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| Reverse(*count));
    counts.truncate(5);
    counts
}

/// Returns the host of a referrer, or `direct` if it has none.
fn site(referrer: &str) -> String {
    let url = Url::parse(referrer).ok();
    url.as_ref().and_then(Url::host_str).unwrap_or("direct").to_owned()
}
