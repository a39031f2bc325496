//! The state that all requests share, and the caches in front of the tables.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use common::accounts::{self, Accounts};
use common::invalidation::Invalidator;
use common::jobs;
use common::objects::{Layout, is_hex};
use common::{Error, Objects, OptionalRedis, Store, client};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use serde::{Deserialize, Serialize};
use voussoir::breaker::{Bulkhead, Policy};
use voussoir::cache::Cache;
use voussoir::ratelimit::RateLimiter;

use crate::error::{FeedError, Result};
use crate::ids::Ids;
use crate::options::Options;
use crate::tables::{self, Change, Changed, Person, Post, Tables};

const LAYOUT: Layout =
    Layout { system: "feed", is_own: |parts| matches!(parts, [token] if is_hex(token, 32)) };

/// The longest time for which a node shows old data if another node cannot deliver its invalidation.
const TTL: Duration = Duration::from_secs(30);

/// The longest time for which a node shows old data while it cannot reach Redis.
const MAX_STALENESS: Option<Duration> = Some(Duration::from_secs(4));

/// The extractor of handlers.
pub(crate) type Shared = axum::extract::State<Arc<App>>;

pub(crate) struct App {
    pub(crate) tables: Tables,
    pub(crate) accounts: Accounts,
    pub(crate) objects: Objects,
    pub(crate) ids: Ids,
    pub(crate) ranking: Policy,
    pub(crate) ranking_fault: Mutex<Fault>,
    /// The reads of one account must not fill the queue for the connections to the database.
    pub(crate) reads: Bulkhead,
    pub(crate) uploads: Bulkhead,
    pub(crate) quota: u64,
    changes: RateLimiter,
    posts: Cache<i64, Arc<Post>>,
    people: Cache<i64, Arc<Person>>,
    posts_invalidator: Invalidator<i64, Arc<Post>>,
    people_invalidator: Invalidator<i64, Arc<Person>>,
    redis: OptionalRedis,
}

/// A fault that an operator causes on this node, to see the feed without its ranking.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Fault {
    #[default]
    Works,
    Hangs,
    Fails,
}

impl App {
    pub(crate) async fn open(options: &Options) -> Result<Self, Error> {
        let schemas = [accounts::SCHEMA, jobs::SCHEMA, tables::SCHEMA];
        let store = Store::open(&options.service.store("feed")?, &schemas).await?;
        // Without Redis, each node would be worker 0, and equal ids would lose notifications.
        store.db().join_nodes(options.service.redis.is_some()).await?;

        let redis = OptionalRedis::connect(options.service.redis.as_deref()).await?;
        let posts = Cache::builder(100_000).ttl(TTL).build()?;
        let people = Cache::builder(100_000).ttl(TTL).build()?;
        let db = store.db();

        // Rankings get half of the connections to the database, so that plain feeds always find one.
        let rankings = Bulkhead::builder(store.pick(2, 4)).queue(64);
        let reads = Bulkhead::builder(64).max_per_key(4).queue(1024);
        Ok(Self {
            posts_invalidator: Invalidator::start(&redis, db, "posts", &posts, MAX_STALENESS)?,
            people_invalidator: Invalidator::start(&redis, db, "people", &people, MAX_STALENESS)?,
            accounts: Accounts::new(store.db().clone(), "feed")?,
            objects: options.objects.open(&options.service, store.db(), LAYOUT).await?,
            ids: Ids::start(&redis).await?,
            ranking: Policy::builder()
                .timeout(options.ranking_timeout)
                .bulkhead(rankings)
                .build()?,
            ranking_fault: Mutex::default(),
            reads: reads.max_wait(Duration::from_secs(10)).build(),
            uploads: Bulkhead::builder(16).max_per_key(4).build(),
            quota: options.quota,
            changes: RateLimiter::new(options.limit),
            posts,
            people,
            redis,
            tables: Tables(store),
        })
    }

    /// Counts changes against the limit of a person.
    pub(crate) fn count_changes(&self, person: i64, changes: u32) -> Result<()> {
        let decision = self.changes.check_n(&person, changes).into_result();
        decision.map(drop).map_err(|denied| match denied.retry_after_secs() {
            Some(seconds) => FeedError::TooMany(seconds),
            None => FeedError::Forbidden("The limit of this server is too low for this request."),
        })
    }

    /// Returns the posts that exist, and the posts that they boost.
    pub(crate) async fn posts(&self, ids: &[i64]) -> Result<HashMap<i64, Arc<Post>>> {
        let load =
            |ids: Vec<i64>| self.posts.get_many_or_load_async(ids, |ids| self.tables.posts(ids));
        let mut posts = load(ids.to_vec()).await.map_err(FeedError::unavailable)?;
        let boosted = posts.values().filter_map(|post| post.boost_of).collect();
        posts.extend(load(boosted).await.map_err(FeedError::unavailable)?);
        Ok(posts)
    }

    /// Returns a post. For a boost, returns the post that it shows.
    pub(crate) async fn original(&self, id: i64) -> Result<Arc<Post>> {
        let posts = self.posts(&[id]).await?;
        posts.into_values().find(|post| post.boost_of.is_none()).ok_or(FeedError::NotFound("post"))
    }

    pub(crate) async fn people(&self, ids: Vec<i64>) -> Result<HashMap<i64, Arc<Person>>> {
        let people = self.people.get_many_or_load_async(ids, |ids| self.tables.people(ids));
        people.await.map_err(FeedError::unavailable)
    }

    /// Returns the id of a person. An account becomes a person when its name is first used.
    pub(crate) async fn person_named(&self, name: &str) -> Result<Option<i64>> {
        let known = self.tables.person_named(name).await?;
        if known.is_some() || self.accounts.role(name).await?.is_none() {
            return Ok(known);
        }
        self.tables.add_person(self.ids.next().await?, name).await?;
        self.tables.person_named(name).await
    }

    /// Runs a transaction, and then removes the changed rows from the caches of all nodes.
    pub(crate) async fn write<T: Send + 'static>(
        self: &Arc<Self>,
        change: impl Change<T>,
    ) -> Result<T> {
        let app = Arc::clone(self);
        // In a task, so that a client that leaves cannot keep a deleted post in the caches.
        let task = tokio::spawn(client::inherit(async move {
            let (result, changed) = app.tables.write(change).await?;
            app.invalidate(&changed);
            Ok(result)
        }));
        task.await.map_err(FeedError::unavailable)?
    }

    /// Delivers the last invalidations of a node that stops.
    pub(crate) async fn flush(&self) {
        tokio::join!(self.posts_invalidator.flush(), self.people_invalidator.flush());
    }

    pub(crate) fn register_metrics(&self, registry: &mut Registry) {
        self.redis.register_metrics(registry);
        self.posts_invalidator.register_metrics(registry);
        self.people_invalidator.register_metrics(registry);
    }

    fn invalidate(&self, changed: &Changed) {
        for id in &changed.posts {
            self.posts_invalidator.remove(id);
        }
        for id in &changed.people {
            self.people_invalidator.remove(id);
        }
    }
}
