//! The leases of the servers that have registered themselves. A server must keep renewing its
//! lease, or the gateway removes it.
//!
//! An expired lease does not prove that its server is gone. Renewals also stop if the console is
//! unreachable, or if the gateway was paused. So a server that keeps passing its health checks
//! stays after its lease has expired, until another server can take over.

use std::time::{Duration, Instant};

use http::Uri;
use thiserror::Error;

use crate::config::{Config, Upstream};

/// The number of servers that can register in one cluster.
const MAX_SERVERS: usize = 256;

/// How long a registration lasts without a renewal, unless its cluster sets `lease`.
const DEFAULT_LEASE: Duration = Duration::from_secs(15);

/// How long a registered server must have kept its lease without a gap before it can take over from
/// a server whose lease has expired. After an outage, this gives all servers time to renew before
/// the first one back replaces them.
const GRACE: Duration = Duration::from_secs(2);

/// The servers that have registered themselves, in all clusters.
#[derive(Debug, Default)]
pub(crate) struct Leases(Vec<Lease>);

#[derive(Clone, Debug)]
struct Lease {
    server: Upstream,
    renewed: Instant,
    /// The time since which the server has renewed its lease without letting it expire.
    unbroken_since: Instant,
    /// Whether the lease has expired, but the server is kept because no other server can take over.
    is_overdue: bool,
    /// Whether `expire` has found the server unhealthy, or without health checks, when it had not
    /// renewed for at least `GRACE`. Such a server is removed when its lease expires, even if its
    /// health checks pass again, because another program may have taken over its address.
    has_failed: bool,
}

/// What the gateway knows about an upstream besides its lease.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Condition {
    /// Whether the upstream has health checks, and passes them.
    pub(crate) is_healthy: bool,
    /// Whether the upstream is neither draining nor ejected.
    pub(crate) gets_requests: bool,
}

/// The reason why a server cannot register.
#[derive(Debug, Error)]
pub(crate) enum Refusal {
    #[error("the cluster is full: expected at most {MAX_SERVERS} registered servers")]
    Full,
    #[error("the configuration has an upstream `{0}`: expected another id")]
    Configured(String),
    #[error("{0} is the gateway itself: expected the port of another server")]
    OwnAddress(String),
}

impl Leases {
    /// Extends a server's lease. Returns `false` if the server has no lease.
    pub(crate) fn renew(&mut self, server: &Upstream, config: &Config, now: Instant) -> bool {
        let Some(lease) = self.0.iter_mut().find(|lease| lease.server == *server) else {
            return false;
        };

        if lease.end(config).is_some_and(|end| end <= now) {
            lease.unbroken_since = now;
        }
        lease.renewed = now;
        lease.is_overdue = false;
        lease.has_failed = false;
        true
    }

    /// Adds a server, which replaces any server in its cluster that has the same id or the same
    /// address. Returns the servers that were replaced.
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
        let replaced = self.take(|it| is_peer(it) && (it.id == server.id || it.url == server.url));
        if self.servers().filter(|known| is_peer(known)).count() >= MAX_SERVERS {
            return Err(Refusal::Full);
        }

        let server = server.clone();
        self.0.push(Lease {
            server,
            renewed: now,
            unbroken_since: now,
            is_overdue: false,
            has_failed: false,
        });
        Ok(replaced)
    }

    /// Removes the server with this id, and returns it.
    pub(crate) fn remove(&mut self, id: &str) -> Option<Upstream> {
        self.take(|known| known.id == id).pop()
    }

    /// Removes the servers whose leases have expired, and returns them. However, a server that has
    /// stayed healthy is kept until another server can take over.
    pub(crate) fn expire(
        &mut self,
        config: &Config,
        now: Instant,
        condition: impl Fn(&Upstream) -> Condition,
    ) -> Vec<Upstream> {
        let is_serving = |server: &Upstream| {
            let Condition { is_healthy, gets_requests } = condition(server);
            is_healthy && gets_requests && server.weight > 0 && server.priority == 0
        };

        for lease in self.0.iter_mut().filter(|lease| now.duration_since(lease.renewed) >= GRACE) {
            lease.has_failed |= !condition(&lease.server).is_healthy;
        }

        let mut gone = Vec::new();
        for index in 0..self.0.len() {
            let lease = &self.0[index];
            let Some(end) = lease.end(config).filter(|end| *end <= now) else { continue };

            // Look for a server that can take over. A registered server qualifies only if it has
            // renewed since `lease` ended, which proves that renewals are reaching the gateway.
            let registered = self.0.iter().filter(|other| {
                other.renewed >= end
                    && other.end(config).is_none_or(|end| now < end)
                    && now.duration_since(other.unbroken_since) >= GRACE
            });
            let mut others = registered.map(|other| &other.server).chain(&config.upstreams);
            let is_replaced = others.any(|it| it.cluster == lease.server.cluster && is_serving(it));

            if is_replaced || lease.has_failed {
                gone.push(lease.server.id.clone());
            } else if !lease.is_overdue {
                let id = &lease.server.id;
                tracing::warn!(
                    "the lease of `{id}` has ended: \
                     it stays while it is among the last healthy servers"
                );
                self.0[index].is_overdue = true;
            }
        }

        self.take(|server| gone.contains(&server.id))
    }

    /// Returns the number of servers that are kept although their leases have expired.
    pub(crate) fn overdue(&self) -> usize {
        self.0.iter().filter(|lease| lease.is_overdue).count()
    }

    pub(crate) fn servers(&self) -> impl Iterator<Item = &Upstream> {
        self.0.iter().map(|lease| &lease.server)
    }

    fn take(&mut self, condition: impl Fn(&Upstream) -> bool) -> Vec<Upstream> {
        let taken = self.0.extract_if(.., |lease| condition(&lease.server));
        taken.map(|lease| lease.server).collect()
    }

    /// Returns the leases that stay valid when the `new` configuration replaces the `old` one.
    /// Changing a cluster's token ends its leases, because the old token may have been stolen.
    pub(crate) fn after_reload(&self, old: &Config, new: &Config) -> Self {
        let is_valid = |Lease { server, .. }: &&Lease| {
            new.token(&server.cluster) == old.token(&server.cluster) && !is_configured(server, new)
        };
        Self(self.0.iter().filter(is_valid).cloned().collect())
    }

    /// Returns a configuration that also has the registered servers.
    pub(crate) fn add_to(&self, config: &Config) -> Config {
        let mut config = config.clone();
        config.upstreams.extend(self.servers().cloned());
        config
    }
}

impl Lease {
    /// Returns when the lease expires, or `None` if that time is too far away for an `Instant`.
    fn end(&self, config: &Config) -> Option<Instant> {
        let time = config.clusters.get(&self.server.cluster).and_then(|cluster| cluster.lease);
        self.renewed.checked_add(time.unwrap_or(DEFAULT_LEASE))
    }
}

/// Returns the upstream for a server that registers.
pub(crate) fn registered_server(cluster: String, id: String, url: Uri) -> Upstream {
    Upstream { id, url, cluster, weight: 1, ..Upstream::default() }
}

fn is_configured(server: &Upstream, config: &Config) -> bool {
    config.upstreams.iter().any(|configured| configured.id == server.id)
}
