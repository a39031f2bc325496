//! Changes to a cluster's members that are not in the configuration file: registrations and drains.
//! A restart hands them over to the new process.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use common::Error;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use voussoir::Outcome;
use voussoir::balance::Health;

use super::{Sources, State};
use crate::config::{self, CheckType, Config};
use crate::upstream::cluster::Cluster;
use crate::upstream::leases::{Condition, Refusal, registered_server};
use crate::upstream::{health, loops};

/// The maximum number of changes that can be queued for the new process during a restart.
const MAX_UNSENT: usize = 10_000;

/// A change that the old process passes to the new process during a restart.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Change {
    /// A server has registered. `token` is the registration token of its cluster. If the new
    /// process has a different token for that cluster, it drops the registration.
    Registered {
        cluster: String,
        id: String,
        url: String,
        token: Option<String>,
    },
    Left {
        id: String,
    },
    Drained {
        id: String,
    },
    Undrained {
        id: String,
    },
    /// An upstream is failing its health checks. Without this message, the new process would send
    /// requests to that upstream until the new process's own health checks had failed too.
    Unhealthy {
        id: String,
        url: String,
    },
}

impl State {
    /// Returns the token with which servers register in a cluster.
    pub(crate) fn token(&self, cluster: &str) -> Option<String> {
        self.sources.lock().config.token(cluster).map(String::from)
    }

    /// Adds a server to its cluster, or renews its lease. Returns whether it is new.
    pub(crate) fn register(&self, server: &config::Upstream) -> Result<bool, Error> {
        let mut sources = self.sources.lock();
        let Sources { config, leases, .. } = &mut *sources;
        if leases.renew(server, config, Instant::now()) {
            return Ok(false);
        }

        let own = [&self.listeners.for_clients[..], &[self.listeners.console]].concat();
        if loops::is_one_of(server, &own) {
            return Err(Refusal::OwnAddress(server.host().to_owned()).into());
        }

        let cluster = self.cluster_named(&server.cluster)?;
        let replaced = leases.insert(server, config, Instant::now())?;
        let is_draining = replaced.iter().any(|old| old.id == server.id)
            && cluster.balancer.backends().iter().any(|it| it.draining && *it.id == server.id);
        replaced.iter().try_for_each(|old| cluster.remove(&old.id))?;
        health::watch(&cluster, cluster.add(server, is_draining, &self.metrics)?, &self.shutdown);

        sources.tell_successor(Change::registered(server, &sources.config));
        Ok(true)
    }

    /// Removes the registered server with this id. Does nothing if there is none.
    pub(crate) fn leave(&self, id: &str) -> Result<(), Error> {
        let mut sources = self.sources.lock();
        let Some(server) = sources.leases.remove(id) else { return Ok(()) };

        tracing::info!("`{id}` has left");
        sources.tell_successor(Change::Left { id: id.to_owned() });
        self.cluster_named(&server.cluster)?.remove(id)
    }

    /// Removes the servers that have registered at this address.
    pub(crate) fn leave_address(&self, address: SocketAddr) -> Result<(), Error> {
        let sources = self.sources.lock();
        let servers = sources.leases.servers().filter(|it| it.host().parse() == Ok(address));
        let ids: Vec<_> = servers.map(|server| server.id.clone()).collect();
        drop(sources);

        ids.iter().try_for_each(|id| self.leave(id))
    }

    /// Stops or resumes sending new requests to an upstream. Does nothing if there is no upstream
    /// with this id.
    pub(crate) fn set_draining(&self, id: &str, is_draining: bool) {
        // Hold the lock throughout, so that a reload cannot replace the cluster and lose this
        // change.
        let sources = self.sources.lock();
        let Some(cluster) = self.cluster_with(id) else { return };

        // Ignore the errors of `drain` and `undrain`. They fail only for an unknown id, and we have
        // just found this id in the cluster.
        if is_draining {
            let _ = cluster.balancer.drain(id);
            sources.tell_successor(Change::Drained { id: id.to_owned() });
        } else {
            let _ = cluster.balancer.undrain(id);
            sources.tell_successor(Change::Undrained { id: id.to_owned() });
        }
    }

    /// Removes the servers whose leases have expired. However, an expired server that has stayed
    /// healthy is kept until another server in its cluster can take over.
    pub(crate) fn expire(&self) -> Result<(), Error> {
        let Sources { config, leases, .. } = &mut *self.sources.lock();
        let gone = leases.expire(config, Instant::now(), |server| self.condition(server));
        self.metrics.overdue_leases.set(leases.overdue().try_into().unwrap_or(i64::MAX));

        gone.iter().try_for_each(|server| {
            tracing::warn!("`{}` is gone: its lease has ended", server.id);
            self.cluster_named(&server.cluster)?.remove(&server.id)
        })
    }

    /// Returns the changes with which a new process can rebuild the current state, and a receiver
    /// for all later changes.
    #[cfg(unix)]
    pub(crate) fn hand_over(&self) -> (Vec<Change>, mpsc::Receiver<Change>) {
        let mut sources = self.sources.lock();
        let (sender, later) = mpsc::channel(MAX_UNSENT);
        sources.successor = Some(sender);

        let servers = sources.leases.servers();
        let mut changes: Vec<_> =
            servers.map(|it| Change::registered(it, &sources.config)).collect();
        for cluster in self.snapshot.load().clusters.values() {
            let members = cluster.members.load();
            for backend in cluster.balancer.backends() {
                let Some(upstream) = members.find(&backend.id) else { continue };
                let id = upstream.id().to_owned();

                if backend.draining {
                    changes.push(Change::Drained { id: id.clone() });
                }
                if backend.health == Health::Unhealthy {
                    changes.push(Change::Unhealthy { id, url: upstream.config().url.to_string() });
                }
            }
        }
        (changes, later)
    }

    /// Closes the channel from [`hand_over`](Self::hand_over). Its receiver still gets the changes
    /// that are already queued.
    #[cfg(unix)]
    pub(crate) fn end_handover(&self) {
        self.sources.lock().successor = None;
    }

    /// Applies a change that the previous process has handed over. If the change does not fit the
    /// new configuration, it is skipped.
    pub(crate) fn take_over(&self, change: Change) {
        if let Err(error) = self.apply(change) {
            tracing::warn!("cannot take over a server: {error}");
        }
    }

    fn apply(&self, change: Change) -> Result<(), Error> {
        match change {
            Change::Registered { cluster, id, url, token } => {
                if self.token(&cluster) != token {
                    return Err(format!("the cluster of `{id}` has a new token").into());
                }
                self.register(&registered_server(cluster, id, url.parse()?))?;
            }
            Change::Left { id } => self.leave(&id)?,
            Change::Drained { id } => self.set_draining(&id, true),
            Change::Undrained { id } => self.set_draining(&id, false),
            Change::Unhealthy { id, url } => {
                let Some(cluster) = self.cluster_with(&id) else { return Ok(()) };
                let members = cluster.members.load();
                let Some(upstream) = members.find(&id).filter(|it| it.config().url == *url) else {
                    return Ok(());
                };

                upstream.note_check("the checks of the previous process have failed".to_owned());
                for _ in 0..cluster.options.health.unhealthy_after.get() {
                    cluster.balancer.report(&id, Outcome::Failure)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the cluster that has the upstream with this id.
    pub(crate) fn cluster_with(&self, id: &str) -> Option<Arc<Cluster>> {
        let snapshot = self.snapshot.load();
        snapshot.clusters.values().find(|it| it.members.load().find(id).is_some()).cloned()
    }

    fn cluster_named(&self, name: &str) -> Result<Arc<Cluster>, Error> {
        Ok(Arc::clone(Cluster::find(&self.snapshot.load().clusters, "cluster", name)?))
    }

    fn condition(&self, server: &config::Upstream) -> Condition {
        let Ok(cluster) = self.cluster_named(&server.cluster) else { return Condition::default() };
        let is_checked = cluster.options.health.kind != CheckType::Off;

        let backend = cluster.balancer.backends().into_iter().find(|it| *it.id == server.id);
        backend.map_or_else(Condition::default, |backend| Condition {
            is_healthy: is_checked && backend.health == Health::Healthy,
            gets_requests: !backend.draining && !backend.ejected,
        })
    }
}

impl Sources {
    fn tell_successor(&self, change: Change) {
        if let Some(successor) = &self.successor {
            // Drop the change if the channel is closed or full. The new process has then failed or
            // is far behind, and must not hold up this one.
            let _ = successor.try_send(change);
        }
    }
}

impl Change {
    fn registered(server: &config::Upstream, config: &Config) -> Self {
        Self::Registered {
            cluster: server.cluster.clone(),
            id: server.id.clone(),
            url: server.url.to_string(),
            token: config.token(&server.cluster).map(String::from),
        }
    }
}
