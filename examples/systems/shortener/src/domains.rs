//! The domains of short URLs. There are few, so each node has all of them in memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use common::store::{Store, StoreError};
use parking_lot::RwLock;
use serde_json::json;
use tokio::sync::Mutex;

/// The time after which a node knows the changes of the others.
const PERIOD: Duration = Duration::from_secs(1);

/// The targets of a domain for visits without a link, by the name of the setting in Shlink's API.
pub(crate) type Redirects = BTreeMap<String, Option<String>>;

pub(crate) struct Domains {
    store: Store,
    all: RwLock<Arc<BTreeMap<String, Redirects>>>,
    /// Held while the table is read. Otherwise, an older list could replace a newer one.
    reading: Mutex<()>,
}

impl Domains {
    pub(crate) async fn open(store: Store) -> Result<Self, StoreError> {
        let domains = Self { store, all: RwLock::default(), reading: Mutex::default() };
        domains.save("", &Redirects::new()).await?;
        Ok(domains)
    }

    /// Returns all domains by their names. The name of the default domain is empty.
    pub(crate) fn all(&self) -> Arc<BTreeMap<String, Redirects>> {
        Arc::clone(&self.all.read())
    }

    /// Adds a domain if it is new, and changes these of its redirects.
    pub(crate) async fn save(&self, name: &str, redirects: &Redirects) -> Result<(), StoreError> {
        let merged = self.store.pick(
            "json_patch(redirects, $2)",
            "cast(cast(domains.redirects as jsonb) || cast($2 as jsonb) as text)",
        );
        let save = sqlx::query(sqlx::AssertSqlSafe(format!(
            "insert into domains values ($1, $2) on conflict(name) do update set redirects = {merged}"
        )));
        self.store.execute(save.bind(name).bind(json!(redirects).to_string())).await?;
        self.read().await
    }

    /// Reads the changes of other nodes. Never returns.
    pub(crate) async fn follow(&self) {
        loop {
            tokio::time::sleep(PERIOD).await;
            if let Err(error) = self.read().await {
                tracing::warn!(%error, "the domains are out of date");
            }
        }
    }

    async fn read(&self) -> Result<(), StoreError> {
        let _reading = self.reading.lock().await;
        let select = sqlx::query_as("select name, redirects from domains");
        let rows = select.fetch_all(self.store.pool()).await?;
        let parse =
            |(name, json): (_, String)| (name, serde_json::from_str(&json).unwrap_or_default());
        *self.all.write() = Arc::new(rows.into_iter().map(parse).collect());
        Ok(())
    }
}
