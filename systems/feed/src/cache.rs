//! Caches that turn the ids of a page into posts and users (hydration).
//!
//! Timelines hold only ids, so a like changes one row and not 20,000 copies. A page then needs
//! about 40 rows, and the caches load the missing ones in batches.
//!
//! We trust the caches for a post's content, but never for its existence. Every post in a response
//! was found by a database query made by the same request. A deleted post therefore disappears from
//! all nodes as soon as the deletion commits, even if Redis is down, and a lost invalidation only
//! causes a stale count.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use common::db::Tx;
use common::invalidation::Invalidator;
use common::{Db, Error, OptionalRedis};
use prometheus_client::registry::Registry;
use voussoir::cache::{Cache, LoadError};

use crate::db;
use crate::db::users::Totals;
use crate::error::{FeedError, Result};
use crate::post::{Post, PostId};
use crate::user::{User, UserId};

/// The capacity of the post cache. It is in bytes, because the largest posts are 50 times as large
/// as typical ones.
const POST_BYTES: u64 = 64 << 20;

/// The capacity of the user caches, which is four times the number of demo users. It is in entries
/// rather than bytes, because users are small and similar in size.
const USERS: u64 = 100_000;

/// How long a cached count, such as a post's likes, can be stale if the node that changed the count
/// cannot deliver the invalidation.
const TTL: Duration = Duration::from_secs(30);

/// How long a cached count, such as a post's likes, can be stale on a node that cannot reach Redis.
const MAX_STALENESS: Option<Duration> = Some(Duration::from_secs(4));

/// The caches of posts and users. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct RowCache(Arc<Shared>);

struct Shared {
    db: Db,
    posts: Cache<PostId, Arc<Post>>,
    users: Cache<UserId, Arc<User>>,
    /// User ids by name. A name always refers to the same user, so this cache needs no
    /// invalidation.
    names: Cache<String, UserId>,
    totals: Cache<(), Totals>,
    post_invalidator: Invalidator<PostId, Arc<Post>>,
    user_invalidator: Invalidator<UserId, Arc<User>>,
}

impl RowCache {
    pub(crate) fn new(
        db: &Db,
        redis: &OptionalRedis,
        registry: &mut Registry,
    ) -> Result<Self, Error> {
        let posts = Cache::builder(POST_BYTES)
            .weigher(|_, post: &Arc<Post>| post.memory_bytes())
            .ttl(TTL)
            .build()?;
        let users = Cache::builder(USERS).ttl(TTL).build()?;

        let post_invalidator = Invalidator::start(redis, db, "posts", &posts, MAX_STALENESS)?;
        let user_invalidator = Invalidator::start(redis, db, "users", &users, MAX_STALENESS)?;
        post_invalidator.register_metrics(registry);
        user_invalidator.register_metrics(registry);

        Ok(Self(Arc::new(Shared {
            db: db.clone(),
            posts,
            users,
            names: Cache::builder(USERS).ttl(TTL).build()?,
            totals: Cache::builder(1).ttl(TTL).build()?,
            post_invalidator,
            user_invalidator,
        })))
    }

    /// Returns these posts, and the posts that they boost.
    pub(crate) async fn posts(&self, ids: &[PostId]) -> Result<HashMap<PostId, Arc<Post>>> {
        let mut posts = self.load_posts(ids.to_vec()).await?;
        let boosted = posts.values().filter_map(|post| post.boost_of).collect();
        posts.extend(self.load_posts(boosted).await?);
        Ok(posts)
    }

    async fn load_posts(&self, ids: Vec<PostId>) -> Result<HashMap<PostId, Arc<Post>>> {
        let load = |missing: Vec<PostId>| async move {
            let posts = db::posts::by_ids(&self.0.db, &missing).await?;
            Ok(posts.into_iter().map(|post| (post.id, Arc::new(post))))
        };
        self.0.posts.get_many_or_load_async(ids, load).await.map_err(loader_error)
    }

    pub(crate) async fn users(&self, ids: Vec<UserId>) -> Result<HashMap<UserId, Arc<User>>> {
        let load = |missing: Vec<UserId>| async move {
            let users = db::users::by_ids(&self.0.db, &missing).await?;
            Ok(users.into_iter().map(|user| (user.id, Arc::new(user))))
        };
        self.0.users.get_many_or_load_async(ids, load).await.map_err(loader_error)
    }

    pub(crate) async fn user_named(&self, name: &str) -> Result<Option<UserId>> {
        if let Some(id) = self.0.names.get(name) {
            return Ok(Some(id));
        }

        let id = db::users::named(&self.0.db, name).await?;
        if let Some(id) = id {
            self.0.names.insert(name.to_owned(), id);
        }
        Ok(id)
    }

    /// Returns the numbers of users and posts. Counting scans all users, so concurrent requests
    /// share one query to prevent a cache stampede.
    pub(crate) async fn totals(&self) -> Result<Totals> {
        let load = |()| async { Ok(db::users::totals(&self.0.db).await?) };
        self.0.totals.get_or_load_scoped_async(&(), load).await.map_err(loader_error)
    }

    /// Begins a transaction that changes users or posts.
    pub(crate) async fn begin(&self) -> Result<Change> {
        let tx = self.0.db.begin().await?;
        Ok(Change { tx, cache: self.clone(), locked: Locked::default() })
    }

    /// Flushes the pending invalidations during a shutdown.
    pub(crate) async fn flush(&self) {
        tokio::join!(self.0.post_invalidator.flush(), self.0.user_invalidator.flush());
    }

    fn invalidate(&self, locked: &Locked) {
        for id in &locked.posts {
            self.0.post_invalidator.remove(id);
        }
        for id in &locked.users {
            self.0.user_invalidator.remove(id);
        }
    }
}

fn loader_error(error: LoadError<FeedError>) -> FeedError {
    error.into_loader_error(FeedError::unavailable)
}

/// A transaction that remembers the rows passed to `lock_user` and `lock_post`. When it commits, it
/// invalidates those rows in the caches of all nodes, so callers cannot forget an invalidation.
///
/// To avoid deadlocks, lock users first, then posts from the newest to the oldest, and then [take
/// an id](crate::ids).
pub(crate) struct Change {
    pub(crate) tx: Tx,
    cache: RowCache,
    locked: Locked,
}

#[derive(Clone, Default)]
struct Locked {
    users: Vec<UserId>,
    posts: Vec<PostId>,
}

impl Change {
    /// Locks a user's row. By convention, code also holds this lock while it changes the user's
    /// list of followers, or the user's posts in those followers' timelines.
    pub(crate) async fn lock_user(&mut self, id: UserId) -> Result<User> {
        self.locked.users.push(id);
        db::users::lock(&mut self.tx, id).await?.ok_or(FeedError::NotFound("user"))
    }

    /// Locks a post's row. By convention, this lock also protects the post's reactions.
    pub(crate) async fn lock_post(&mut self, id: PostId) -> Result<Option<Post>> {
        self.locked.posts.push(id);
        Ok(db::posts::lock(&mut self.tx, id).await?)
    }

    pub(crate) async fn commit(self) -> Result<()> {
        let Self { mut tx, cache, locked } = self;

        // Invalidate in a commit hook, because the hook runs even if the request is canceled during
        // the commit.
        tx.after_commit({
            let cache = cache.clone();
            let locked = locked.clone();
            move || cache.invalidate(&locked)
        });

        // Invalidate after an error, too, because a commit that timed out may still have succeeded.
        Ok(tx.commit().await.inspect_err(|_| cache.invalidate(&locked))?)
    }
}
