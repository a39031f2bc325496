//! The components of a node that all its requests and jobs share.

use std::time::Duration;

use common::accounts::{self, Accounts};
use common::db::Db;
use common::jobs::{self, Jobs};
use common::problem::within_limit;
use common::{Error, Metrics, Objective, Objects, Shutdown};
use voussoir::ratelimit::RateLimiter;

use crate::edge::Edge;
use crate::error::Result;
use crate::feed::Feed;
use crate::ids::{self, UserName};
use crate::likes::LikeCounts;
use crate::options::Options;
use crate::quota::Quota;
use crate::search::Search;
use crate::throttle::Throttle;
use crate::upload::Uploads;
use crate::{db, likes};

const OBJECTIVE: Objective = Objective { target: 0.999, within: Duration::from_millis(500) };

pub(crate) struct App {
    pub(crate) options: Options,
    pub(crate) shutdown: Shutdown,
    pub(crate) metrics: Metrics,
    pub(crate) db: Db,
    pub(crate) jobs: Jobs,
    pub(crate) accounts: Accounts,
    pub(crate) objects: Objects,
    pub(crate) quota: Quota,
    pub(crate) uploads: Uploads,
    pub(crate) edge: Edge,
    pub(crate) throttle: Throttle,
    pub(crate) search: Search,
    pub(crate) like_counts: LikeCounts,
    pub(crate) feed: Option<Feed>,
    changes: RateLimiter,
}

impl App {
    pub(crate) async fn open(options: Options) -> Result<Self, Error> {
        let schemas = [jobs::SCHEMA, accounts::SCHEMA, db::SCHEMA];
        let db = options.service.open_db("video", &schemas).await?;
        let objects = options.objects.open(&options.service, &db, ids::LAYOUT).await?;
        let shutdown = Shutdown::default();
        let quota = Quota::new(options.quota);

        Ok(Self {
            metrics: Metrics::new("video", OBJECTIVE),
            jobs: Jobs::start(&db, &shutdown),
            accounts: Accounts::new(db.clone(), "video")?,
            uploads: Uploads::new(&db, &objects, quota),
            edge: Edge::new(&db, &objects, options.cache)?,
            throttle: Throttle::new(options.bandwidth),
            search: Search::new(&db)?,
            like_counts: likes::counts(&db).await?,
            feed: Feed::new(&options)?,
            changes: RateLimiter::new(options.limit),
            options,
            shutdown,
            db,
            objects,
            quota,
        })
    }

    /// Counts a change, such as a like or a new upload, and fails if the user has exceeded
    /// `--limit`. That limit is far lower than the server's general rate limit.
    pub(crate) fn count_change(&self, user: &UserName) -> Result<()> {
        within_limit(self.changes.check(user), "changes")
    }
}
