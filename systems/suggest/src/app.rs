//! `App`, the state that all requests to a node share.

use std::sync::Arc;

use common::db::Db;
use common::{ApiKey, Error};
use prometheus_client::registry::Registry;

use crate::db;
use crate::erasure::Erasure;
use crate::options::Options;
use crate::refresh::Refresh;
use crate::retention::Retention;
use crate::searches::Searches;
use crate::secret::Secret;
use crate::suggestions::Suggestions;

pub(crate) struct App {
    pub(crate) options: Options,
    pub(crate) db: Db,
    pub(crate) secret: Secret,
    pub(crate) api_key: ApiKey,
    pub(crate) suggestions: Arc<Suggestions>,
    pub(crate) searches: Searches,
    pub(crate) refresh: Refresh,
    pub(crate) erasure: Erasure,
    retention: Arc<Retention>,
}

impl App {
    /// Opens the database, and builds the first index.
    pub(crate) async fn open(options: Options, registry: &mut Registry) -> Result<Self, Error> {
        let secret = Secret::open(&options)?;
        let db = options.service.open_db("suggest", &[db::SCHEMA]).await?;
        if db::state::fingerprint(&db, secret.fingerprint()).await? != secret.fingerprint() {
            return Err("`--api-key` is not the key with which this database was created".into());
        }

        let suggestions = Arc::new(Suggestions::new(&secret)?);
        let retention = Arc::new(Retention::new(&db, &options, registry));
        let refresh = Refresh::open(&db, &secret, &suggestions, &options, registry).await?;

        // Empty SQLite's write-ahead log. If a crash interrupted the erasure of a phrase, the log
        // could still contain that phrase.
        db::truncate_log(&db).await?;

        Ok(Self {
            api_key: secret.api_key(),
            searches: Searches::new(&db, &secret, &suggestions, &retention, options.min_users),
            erasure: Erasure::new(&db, &secret, options.min_users),
            options,
            db,
            secret,
            suggestions,
            refresh,
            retention,
        })
    }

    /// Runs the background tasks. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.refresh.run(), self.retention.run());
    }
}
