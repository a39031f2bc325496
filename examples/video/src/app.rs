//! The state that all requests and jobs share.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use service::accounts::{self, Account, Accounts};
use service::jobs::{self, Jobs};
use service::{Error, Objective, Objects, Problem, Shutdown, Signals, Store};
use voussoir::breaker::{Bulkhead, Permit};
use voussoir::cache::Cache;
use voussoir::ratelimit::RateLimiter;

use crate::catalog::Catalog;
use crate::edge::Edge;
use crate::feed::Feed;
use crate::likes::{self, LikeCounts};
use crate::options::Options;
use crate::pace::Pace;
use crate::problems::too_many;
use crate::tables;

const OBJECTIVE: Objective = Objective { share: 0.999, within: Duration::from_millis(500) };

/// Each running upload holds one part in memory.
const MAX_UPLOADS: u32 = 64;
const MAX_UPLOADS_PER_PERSON: u32 = 4;

pub(crate) type Shared = State<Arc<App>>;

pub(crate) struct App {
    pub(crate) options: Options,
    pub(crate) shutdown: Shutdown,
    pub(crate) signals: Signals,
    pub(crate) store: Store,
    pub(crate) jobs: Jobs,
    pub(crate) accounts: Accounts,
    pub(crate) objects: Objects,
    pub(crate) edge: Edge,
    pub(crate) pace: Pace,
    pub(crate) catalog: Catalog,
    pub(crate) like_counts: LikeCounts,
    pub(crate) feed: Option<Feed>,
    changes: RateLimiter,
    uploads: Bulkhead,
    uploaders: Cache<String, Bulkhead>,
}

impl App {
    pub(crate) async fn open(options: Options) -> Result<Self, Error> {
        let schemas = [tables::SCHEMA, accounts::SCHEMA, jobs::SCHEMA];
        let store = Store::open(&options.service.store("video")?, &schemas).await?;
        let objects = options.objects.open(&options.service, "video").await?;
        Ok(Self {
            shutdown: Shutdown::default(),
            signals: Signals::new("video", OBJECTIVE),
            jobs: Jobs::new(store.clone()),
            accounts: Accounts::new(store.clone(), "video", &options.accounts)?,
            edge: Edge::new(store.clone(), objects.clone(), u64::from(options.cache) << 20)?,
            pace: Pace::new(options.bandwidth),
            catalog: Catalog::new(store.clone())?,
            like_counts: likes::counts(store.clone()).await?,
            feed: Feed::new(&options)?,
            changes: RateLimiter::new(options.limit),
            uploads: Bulkhead::builder(MAX_UPLOADS).build(),
            uploaders: Cache::new(10_000),
            options,
            store,
            objects,
        })
    }

    pub(crate) fn count_change(&self, account: &Account) -> Result<(), Problem> {
        let decision = self.changes.check(&account.name);
        if decision.is_allowed() {
            return Ok(());
        }
        let seconds = decision.retry_after().unwrap_or_default().as_secs().saturating_add(1);
        Err(too_many(format!("There were too many changes. Try again in {seconds} s.")))
    }

    /// Admits a running upload. The slow uploads of one person cannot take all permits of the node.
    pub(crate) fn admit_upload(&self, account: &Account) -> Result<[Permit; 2], Problem> {
        let own = self.uploaders.get_or_insert_with(&account.name, |_| {
            Bulkhead::builder(MAX_UPLOADS_PER_PERSON).build()
        });
        let own = own.try_acquire().map_err(|_| {
            too_many(format!("At most {MAX_UPLOADS_PER_PERSON} of your uploads can run at once."))
        })?;
        Ok([own, self.uploads.try_acquire().map_err(Problem::unavailable)?])
    }
}
