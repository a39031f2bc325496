//! There is a limit on all data that anonymous clients can make the system store.
//!
//! A search is a row of fixed size, and a phrase is kept only while a stored search refers to it.
//! So limiting the searches also limits the phrases, on the disk and in the index.
//!
//! | Bound | Why |
//! |---|---|
//! | `--limit` for each address | a flood must not displace the searches of others |
//! | the newest `--keep-searches` | an attacker can have many addresses |
//! | [`MAX_AGE`] | older searches have almost no weight, and are only a risk for their users |

use std::time::Duration;

use common::db::{Db, DbError};
use common::metrics::register;
use common::problem::within_limit;
use common::{Problem, disk};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use voussoir::ratelimit::RateLimiter;

use crate::db;
use crate::db::searches::{HOUR, RowKey};
use crate::options::Options;

/// The age at which a search is deleted, in hours.
const MAX_AGE: i64 = 30 * 24;

const SWEEP_INTERVAL: Duration = Duration::from_mins(1);

pub(crate) struct Retention {
    db: Db,
    budgets: RateLimiter,
    keep_searches: u32,
    sweeps: Counter,
}

impl Retention {
    pub(crate) fn new(db: &Db, options: &Options, registry: &mut Registry) -> Self {
        let metrics = registry.sub_registry_with_prefix("suggest");
        Self {
            db: db.clone(),
            budgets: RateLimiter::new(options.limit),
            keep_searches: options.keep_searches,
            sweeps: register(
                metrics,
                "sweeps",
                "Times that the bounds of the searches were applied",
            ),
        }
    }

    /// Counts a search against its network's rate limit, and rejects it if the limit is exceeded.
    pub(crate) fn admit(&self, network: &str) -> Result<(), Problem> {
        within_limit(self.budgets.check(network), "searches")
    }

    /// Periodically deletes the searches that are too old or exceed `--keep-searches`. Every node
    /// does this, so no leader is needed. Never returns.
    pub(crate) async fn run(&self) {
        loop {
            // Allow the use of the reserved disk space, because even a deletion needs space for the
            // database's log.
            match disk::with_reserve(self.sweep()).await {
                Ok(()) => _ = self.sweeps.inc(),
                Err(error) => tracing::warn!(%error, "cannot delete old searches"),
            }
            tokio::time::sleep(SWEEP_INTERVAL).await;
        }
    }

    async fn sweep(&self) -> Result<(), DbError> {
        if let Some(last) = db::searches::after_newest(&self.db, self.keep_searches).await? {
            self.delete_oldest(last, u64::MAX).await?;
        }

        // Delete by age only once a day, and at most a tenth of the searches, so that a wrong clock
        // cannot wipe the table.
        let now = self.db.now().await?;
        if db::state::claim_daily_expiry(&self.db, now).await? {
            let last = RowKey::end_of_hour(now / HOUR - MAX_AGE - 1);
            let tenth = db::searches::count(&self.db).await?.div_ceil(10);
            self.delete_oldest(last, tenth).await?;
        }
        Ok(())
    }

    /// Deletes up to `limit` of the oldest searches, but none that is newer than `last`. Also
    /// deletes the phrases that have no searches left.
    async fn delete_oldest(&self, last: RowKey, mut limit: u64) -> Result<(), DbError> {
        while limit > 0 {
            let mut tx = db::searches::begin_deletion(&self.db).await?;
            let phrases = db::searches::delete_oldest(&mut tx, last, limit.min(db::BATCH)).await?;
            db::phrases::withdraw_unused(&mut tx, &phrases).await?;
            tx.commit().await?;

            if phrases.is_empty() {
                break;
            }
            limit -= phrases.len() as u64;
        }
        Ok(())
    }
}
