//! The state that all requests on a node share.

use common::accounts::{self, Accounts};
use common::{Db, Error, OptionalRedis, jobs, quota};
use prometheus_client::registry::Registry;
use voussoir::tower::RateLimitLayer;

use crate::cache::RowCache;
use crate::error::Result;
use crate::ids::IdQueue;
use crate::media::MediaStore;
use crate::options::Options;
use crate::ranking::Ranking;
use crate::user::UserId;
use crate::{db, rate_limit};

pub(crate) struct App {
    pub(crate) db: Db,
    pub(crate) accounts: Accounts,
    pub(crate) ids: IdQueue,
    pub(crate) cache: RowCache,
    pub(crate) media: MediaStore,
    pub(crate) ranking: Ranking,
    pub(crate) rate_limit: RateLimitLayer,
    pub(crate) is_members_only: bool,
}

impl App {
    pub(crate) async fn open(options: &Options, registry: &mut Registry) -> Result<Self, Error> {
        let schemas = [accounts::SCHEMA, jobs::SCHEMA, quota::SCHEMA, db::SCHEMA];
        let db = options.service.open_db("feed", &schemas).await?;
        // Refuse to run beside another node unless there is Redis. Without it, the nodes would show
        // stale counts, and each would grant users the full rate limit.
        db.join_nodes(options.service.redis.is_some()).await?;

        let redis = OptionalRedis::connect(options.service.redis.as_deref()).await?;
        redis.register_metrics(registry);

        let ids = IdQueue::new();
        Ok(Self {
            accounts: Accounts::new(db.clone(), "feed")?,
            cache: RowCache::new(&db, &redis, registry)?,
            media: MediaStore::open(options, &db, &ids).await?,
            ranking: Ranking::new(options.ranking_timeout, registry)?,
            rate_limit: rate_limit::layer(options.rate_limit, &redis, &db)?,
            is_members_only: options.members_only,
            ids,
            db,
        })
    }

    /// Returns the user with this name. If the name belongs to an account that has no `users` row
    /// yet, creates that row.
    pub(crate) async fn user_named(&self, name: &str) -> Result<Option<UserId>> {
        let known = self.cache.user_named(name).await?;
        if known.is_some() || self.accounts.role(name).await?.is_none() {
            return Ok(known);
        }

        let turn = self.ids.turn().await?;
        let mut tx = self.db.begin().await?;
        let id = UserId(turn.next_id(&mut tx).await?);
        db::users::insert_unless_named(&mut tx, id, name).await?;
        tx.commit().await?;

        // Look the id up again instead of returning `id`, because a concurrent request may have
        // inserted the user first.
        self.cache.user_named(name).await
    }
}
