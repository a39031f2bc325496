//! The domains of short URLs. There are only a few, and requests need them all the time, so each
//! node keeps all domains in memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use common::db::{Db, DbError};
use http::uri::Authority;
use parking_lot::RwLock;

use crate::db;
use crate::link::Domain;
use crate::orphan::Orphan;

/// How often a node reloads the domains to pick up other nodes' changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The URLs to which a domain redirects orphan visits, which are visits that reach no link. The
/// keys are the [setting names](Orphan::setting), such as `baseUrlRedirect`.
pub(crate) type Redirects = BTreeMap<String, Option<String>>;

pub(crate) struct Domains {
    db: Db,
    snapshot: RwLock<Snapshot>,
}

struct Snapshot {
    domains: Arc<BTreeMap<Domain, Redirects>>,
    /// When the query for this snapshot started.
    read_at: Instant,
}

impl Domains {
    pub(crate) async fn open(db: Db) -> Result<Self, DbError> {
        Ok(Self { snapshot: RwLock::new(Snapshot::read(&db).await?), db })
    }

    /// Returns all domains, including the default one.
    pub(crate) fn all(&self) -> Arc<BTreeMap<Domain, Redirects>> {
        Arc::clone(&self.snapshot.read().domains)
    }

    /// Returns the domain that a `Host` header names, or else the default domain.
    ///
    /// A trailing dot and an unknown port are ignored, because `go.example.` and `go.example:443`
    /// reach the same server as `go.example`. If such spellings fell back to the default domain,
    /// `go.example./abc` could lead to a link `abc` that an anonymous client has created on the
    /// default domain, instead of the link on `go.example`.
    pub(crate) fn of_host(&self, host: &str) -> Domain {
        let Ok(host) = host.parse::<Authority>() else { return Domain::DEFAULT };
        let name = host.host().trim_end_matches('.').to_lowercase();
        let with_port = host.port_u16().map(|port| format!("{name}:{port}"));

        let domains = self.all();
        let mut candidates = with_port.into_iter().chain([name]).map(Domain);
        candidates.find(|domain| domains.contains_key(domain)).unwrap_or_default()
    }

    /// Returns the URL to which `domain` redirects this kind of orphan visit (a visit that reaches
    /// no link). Does not fall back to the default domain's setting.
    pub(crate) fn redirect(&self, domain: &Domain, orphan: Orphan) -> Option<String> {
        self.all().get(domain)?.get(orphan.setting())?.clone()
    }

    /// Adds a domain if it is new, and updates the redirects that appear in `changes`.
    pub(crate) async fn save(&self, domain: &Domain, changes: Redirects) -> Result<(), DbError> {
        db::domains::save(&self.db, domain, changes).await?;
        self.refresh().await
    }

    /// Polls the database for other nodes' changes. Never returns.
    pub(crate) async fn follow(&self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Err(error) = self.refresh().await {
                tracing::warn!(%error, "the domains are out of date");
            }
        }
    }

    async fn refresh(&self) -> Result<(), DbError> {
        let new = Snapshot::read(&self.db).await?;

        // Keep the snapshot whose query started last. Otherwise, a slow poll could overwrite a
        // change that this node has just saved.
        let mut snapshot = self.snapshot.write();
        if new.read_at >= snapshot.read_at {
            *snapshot = new;
        }
        Ok(())
    }
}

impl Snapshot {
    async fn read(db: &Db) -> Result<Self, DbError> {
        let read_at = Instant::now();
        let mut domains = db::domains::all(db).await?;
        domains.entry(Domain::DEFAULT).or_default();
        Ok(Self { domains: Arc::new(domains), read_at })
    }
}
