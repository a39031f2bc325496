//! The servers that have registered themselves, and the times at which the gateway forgets them.

use std::time::{Duration, Instant};

use thiserror::Error;

use crate::config::{Config, Upstream};

/// The number of servers that can register in one cluster.
const MAX_SERVERS: usize = 256;

/// The lease of a cluster that does not set one.
const DEFAULT_LEASE: Duration = Duration::from_secs(15);

/// The registered servers of all clusters, each with the time of its last renewal.
#[derive(Debug, Default)]
pub(crate) struct Leases(Vec<(Upstream, Instant)>);

/// The reason why a server cannot register.
#[derive(Debug, Error)]
pub(crate) enum Refusal {
    #[error("the cluster is full: expected at most {MAX_SERVERS} registered servers")]
    Full,
    #[error("the configuration has an upstream `{0}`: expected another id")]
    Configured(String),
}

impl Leases {
    /// Extends the lease of a server. Returns `false` if the server has none.
    pub(crate) fn renew(&mut self, server: &Upstream, now: Instant) -> bool {
        let lease = self.0.iter_mut().find(|(known, _)| known == server);
        lease.map(|(_, renewed)| *renewed = now).is_some()
    }

    /// Adds a server. It replaces one with the same id, and an earlier process at the same address. Returns
    /// the servers that it has replaced.
    pub(crate) fn insert(
        &mut self,
        server: &Upstream,
        config: &Config,
        now: Instant,
    ) -> Result<Vec<Upstream>, Refusal> {
        if is_configured(server, config) {
            return Err(Refusal::Configured(server.id.clone()));
        }
        let is_peer = |known: &Upstream| known.cluster == server.cluster;
        let replaced =
            self.take(|it, _| is_peer(it) && (it.id == server.id || it.url == server.url));
        if self.0.iter().filter(|(known, _)| is_peer(known)).count() >= MAX_SERVERS {
            return Err(Refusal::Full);
        }
        self.0.push((server.clone(), now));
        Ok(replaced)
    }

    /// Removes the server with this id, and returns it.
    pub(crate) fn remove(&mut self, id: &str) -> Option<Upstream> {
        self.take(|known, _| known.id == id).pop()
    }

    /// Removes the servers whose leases have ended, and returns them.
    pub(crate) fn expire(&mut self, config: &Config, now: Instant) -> Vec<Upstream> {
        self.take(|server, renewed| {
            let lease = config.clusters.get(&server.cluster).and_then(|cluster| cluster.lease);
            now.duration_since(renewed) >= lease.unwrap_or(DEFAULT_LEASE)
        })
    }

    fn take(&mut self, condition: impl Fn(&Upstream, Instant) -> bool) -> Vec<Upstream> {
        let taken = self.0.extract_if(.., |(server, renewed)| condition(server, *renewed));
        taken.map(|(server, _)| server).collect()
    }

    /// Returns the leases that stay valid if the configuration `new` replaces `old`. A new token ends the
    /// leases of its cluster, because the old one may have been stolen.
    pub(crate) fn after_reload(&self, old: &Config, new: &Config) -> Self {
        let is_valid = |(server, _): &&(Upstream, Instant)| {
            new.token(&server.cluster) == old.token(&server.cluster) && !is_configured(server, new)
        };
        Self(self.0.iter().filter(is_valid).cloned().collect())
    }

    /// Returns a configuration that also has the registered servers.
    pub(crate) fn add_to(&self, config: &Config) -> Config {
        let mut config = config.clone();
        config.upstreams.extend(self.0.iter().map(|(server, _)| server.clone()));
        config
    }
}

fn is_configured(server: &Upstream, config: &Config) -> bool {
    config.upstreams.iter().any(|configured| configured.id == server.id)
}
