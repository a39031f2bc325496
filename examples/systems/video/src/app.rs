//! The state that all requests and jobs share.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use common::accounts::{self, Account, Accounts};
use common::jobs::{self, Jobs};
use common::problem::within_limit;
use common::{Error, Metrics, Objective, Objects, Problem, Shutdown, Store};
use voussoir::breaker::Bulkhead;
use voussoir::ratelimit::RateLimiter;

use crate::catalog::Catalog;
use crate::edge::Edge;
use crate::feed::Feed;
use crate::id;
use crate::likes::{self, LikeCounts};
use crate::options::Options;
use crate::pace::Pace;
use crate::tables;

const OBJECTIVE: Objective = Objective { share: 0.999, within: Duration::from_millis(500) };

/// Each running upload holds one part in memory.
const MAX_UPLOADS: u32 = 64;
const MAX_UPLOADS_PER_PERSON: u32 = 4;

pub(crate) type Shared = State<Arc<App>>;

pub(crate) struct App {
    pub(crate) options: Options,
    pub(crate) shutdown: Shutdown,
    pub(crate) metrics: Metrics,
    pub(crate) store: Store,
    pub(crate) jobs: Jobs,
    pub(crate) accounts: Accounts,
    pub(crate) objects: Objects,
    pub(crate) edge: Edge,
    pub(crate) pace: Pace,
    pub(crate) catalog: Catalog,
    pub(crate) like_counts: LikeCounts,
    pub(crate) feed: Option<Feed>,
    pub(crate) uploads: Bulkhead,
    changes: RateLimiter,
}

impl App {
    pub(crate) async fn open(options: Options) -> Result<Self, Error> {
        let schemas = [tables::SCHEMA, accounts::SCHEMA, jobs::SCHEMA];
        let store = Store::open(&options.service.store("video")?, &schemas).await?;
        let objects = options.objects.open(&options.service, store.db(), id::LAYOUT).await?;
        let shutdown = Shutdown::default();
        Ok(Self {
            metrics: Metrics::new("video", OBJECTIVE),
            jobs: Jobs::start(store.db(), &shutdown),
            shutdown,
            accounts: Accounts::new(store.db().clone(), "video")?,
            edge: Edge::new(store.clone(), objects.clone(), options.cache)?,
            pace: Pace::new(options.bandwidth),
            catalog: Catalog::new(store.clone())?,
            like_counts: likes::counts(store.clone()).await?,
            feed: Feed::new(&options)?,
            changes: RateLimiter::new(options.limit),
            uploads: Bulkhead::builder(MAX_UPLOADS).max_per_key(MAX_UPLOADS_PER_PERSON).build(),
            options,
            store,
            objects,
        })
    }

    pub(crate) fn count_change(&self, account: &Account) -> Result<(), Problem> {
        within_limit(self.changes.check(&account.name), "changes")
    }
}
