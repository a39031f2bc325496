//! The state of a node, which all requests share.

use std::sync::Arc;

use common::db::Db;
use common::jobs::{self, Jobs};
use common::{ApiKey, Error, OptionalRedis, Shutdown};
use prometheus_client::registry::Registry;

use crate::cache::LinkCache;
use crate::clicks::Clicks;
use crate::codes::Codes;
use crate::db;
use crate::domains::Domains;
use crate::links::Links;
use crate::options::Options;
use crate::qr_codes::QrCodes;
use crate::retention::Retention;
use crate::statistics::StatisticsCache;

pub(crate) struct App {
    pub(crate) options: Options,
    pub(crate) db: Db,
    #[cfg_attr(not(feature = "redis"), expect(dead_code))]
    pub(crate) redis: OptionalRedis,
    pub(crate) api_key: Option<ApiKey>,
    pub(crate) cache: LinkCache,
    pub(crate) links: Links,
    pub(crate) clicks: Clicks,
    pub(crate) statistics: StatisticsCache,
    pub(crate) qr_codes: QrCodes,
    pub(crate) retention: Arc<Retention>,
    pub(crate) domains: Domains,
}

impl App {
    pub(crate) async fn open(
        options: Options,
        shutdown: &Shutdown,
        registry: &mut Registry,
    ) -> Result<Self, Error> {
        let db = options.service.open_db("shortener", &[jobs::SCHEMA, db::SCHEMA]).await?;
        let redis = OptionalRedis::connect(options.service.redis.as_deref()).await?;
        let jobs = Jobs::start(&db, shutdown);

        let cache = LinkCache::new(db.clone(), &redis, registry)?;
        let codes = Codes::new(db.clone())?;
        let retention = Arc::new(Retention::open(db.clone(), &options).await?);
        retention.spawn_worker(&jobs);

        redis.register_metrics(registry);

        Ok(Self {
            api_key: options.api_key.as_ref().map(|key| ApiKey::new("team", key)),
            links: Links::new(db.clone(), codes, cache.clone()),
            clicks: Clicks::new(db.clone(), Arc::clone(&retention), registry)?,
            statistics: StatisticsCache::new(db.clone())?,
            qr_codes: QrCodes::new(),
            domains: Domains::open(db.clone()).await?,
            options,
            db,
            redis,
            cache,
            retention,
        })
    }

    /// Runs the background tasks. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.retention.run(&self.links), self.domains.follow());
    }

    /// Returns whether a load balancer should send requests to this node.
    ///
    /// A node stays ready during a database outage if it has cached links. All nodes share the
    /// database, so they would otherwise all become unready at once, and nobody could reach those
    /// links.
    pub(crate) fn can_serve(&self) -> bool {
        self.db.is_up() || !self.cache.is_empty()
    }

    /// Flushes the queued clicks and cache invalidations. Call this at shutdown, after the last
    /// request.
    pub(crate) async fn flush(&self) {
        tokio::join!(self.clicks.close(), self.cache.flush());
    }
}
