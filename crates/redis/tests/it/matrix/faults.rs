//! The faults that the fault matrix tests inject, and the Redis servers that they are injected
//! into.

use std::thread::sleep;
use std::time::Duration;

use crate::deployment::{self, Certificates, DURABLE, LOGIN, finish_replication, replica_of};
use crate::proxy::Proxy;
use crate::server::{Server, free_port, wait_until};

/// The duration of the longer faults, such as a freeze. It is longer than a call's timeout, and
/// longer than the time after which calls start to fail fast.
const OUTAGE: Duration = Duration::from_millis(2_500);

pub(super) struct Fault {
    pub(super) name: &'static str,
    layout: Layout,
    /// Whether the client can only notice the fault by making a call. If so, the recovery time is
    /// measured from the first call after the fault.
    pub(super) is_silent: bool,
    /// The time after the fault within which calls must succeed again.
    pub(super) recovery: Duration,
    /// How soon after the fault a cache invalidation must have reached all caches.
    #[cfg_attr(not(feature = "cache"), expect(dead_code))]
    pub(super) removal_delay: Duration,
    /// Injects the fault, and returns when it has ended.
    pub(super) inject: fn(&mut Site),
}

#[derive(Clone, Copy, PartialEq)]
enum Layout {
    Server,
    DurableServer,
    BehindProxy,
    /// A primary and its replica, behind a proxy that stands in for their DNS name.
    Pair,
    /// A primary, its replica, and a sentinel.
    Sentinel,
    /// Three primaries, and a replica of the first one.
    Cluster,
}

pub(super) const FAULTS: &[Fault] = &[
    Fault::new("idle connection closed", Layout::Server, |site| {
        site.servers[0].run("CONFIG SET timeout 1");
        site.servers[0].run("CLIENT KILL TYPE normal");
    })
    .without_outage(),
    Fault {
        is_silent: true,
        recovery: Duration::from_millis(1_500),
        ..Fault::new("connection silently dropped", Layout::BehindProxy, |site| {
            site.proxy().drop_silently();
        })
    },
    Fault::new("reply lost", Layout::BehindProxy, |site| site.proxy().lose_next_replies()),
    Fault {
        recovery: Duration::from_secs(1),
        ..Fault::new("restart of 1 s", Layout::DurableServer, |site| {
            site.servers[0].kill();
            sleep(Duration::from_secs(1));
            site.servers[0].restart();
        })
    },
    Fault::new("freeze", Layout::Server, |site| freeze(&site.servers[0])),
    Fault::new("failover with READONLY", Layout::Pair, |site| {
        let [old, new] = &site.servers[..] else { unreachable!() };
        finish_replication(old, new);
        new.run("REPLICAOF NO ONE");
        old.run(&format!("REPLICAOF 127.0.0.1 {}", new.port()));
        old.run("CLIENT UNPAUSE");

        // Point the proxy at the new primary only after a delay, like a slow DNS update, so that
        // clients get `READONLY` errors in the meantime.
        sleep(Duration::from_millis(500));
        site.proxy().set_target(client_port(new));
    }),
    Fault::new("SCRIPT FLUSH", Layout::Server, |site| site.servers[0].run("SCRIPT FLUSH"))
        .without_outage(),
    Fault::new("memory full", Layout::Server, |site| {
        site.servers[0].run("CONFIG SET maxmemory 1");
        sleep(OUTAGE);
        site.servers[0].run("CONFIG SET maxmemory 0");
    })
    .without_outage(),
    Fault::new("failover by Sentinel", Layout::Sentinel, |site| {
        let [old, new, sentinel] = &mut site.servers[..] else { unreachable!() };
        sentinel.run("SENTINEL SET main down-after-milliseconds 1000");
        finish_replication(old, new);
        old.kill();

        let primary = || sentinel.query::<(String, u16)>("SENTINEL GET-MASTER-ADDR-BY-NAME main");
        wait_until("the sentinel has promoted the replica", || primary().1 == new.port());
    }),
    // Freeze each primary in turn, so that every key is affected.
    Fault::new("cluster node frozen", Layout::Cluster, |site| {
        site.servers[..3].iter().for_each(freeze);
    }),
    Fault::new("failover in a cluster", Layout::Cluster, |site| {
        let [old, others @ .., new] = &mut site.servers[..] else { unreachable!() };
        finish_replication(old, new);
        old.kill();
        sleep(Duration::from_secs(1));
        new.run("CLUSTER FAILOVER TAKEOVER");

        let id: String = new.query("CLUSTER MYID");
        for node in others {
            wait_until("all nodes know the new primary", || {
                let nodes: String = node.query("CLUSTER NODES");
                nodes.lines().any(|line| line.starts_with(&id) && line.contains(" 0-"))
            });
        }
    }),
];

/// Faults that only cache invalidation is tested against. The crate's other features do not
/// guarantee that they survive data loss, or that they notice the end of a partition immediately.
#[cfg(feature = "cache")]
pub(super) const INVALIDATION_FAULTS: &[Fault] = &[
    Fault::new("no fault", Layout::Server, |_| {}).without_outage(),
    Fault::new("FLUSHALL", Layout::Server, |site| site.servers[0].run("FLUSHALL")).without_outage(),
    Fault::new("restart without data", Layout::Server, |site| {
        site.servers[0].kill();
        sleep(OUTAGE);
        site.servers[0].restart();
    }),
    // During the partition, the proxy accepts new connections but never answers on them.
    Fault {
        removal_delay: Duration::from_secs(7),
        ..Fault::new("partition", Layout::BehindProxy, |site| {
            site.proxy().set_target(Proxy::NOWHERE);
            site.proxy().drop_silently();
            sleep(OUTAGE);
            site.proxy().set_target(site.servers[0].port());
        })
    },
];

impl Fault {
    const fn new(name: &'static str, layout: Layout, inject: fn(&mut Site)) -> Self {
        Self {
            name,
            layout,
            is_silent: false,
            recovery: super::RECOVERY,
            removal_delay: Duration::from_millis(1_500),
            inject,
        }
    }

    /// Marks a fault during which Redis keeps answering, so cache invalidations must arrive as
    /// quickly as usual.
    const fn without_outage(self) -> Self {
        Self { removal_delay: Duration::from_millis(250), ..self }
    }

    pub(super) fn has_one_address(&self) -> bool {
        !matches!(self.layout, Layout::Sentinel | Layout::Cluster)
    }
}

/// The servers for one test run of one fault. Clients log in as the ACL user that the documentation
/// in `src/operations.rs` recommends.
pub(super) struct Site {
    pub(super) url: String,
    pub(super) servers: Vec<Server>,
    proxy: Option<Proxy>,
    _certificates: Option<Certificates>,
}

impl Site {
    pub(super) async fn start(fault: &Fault, uses_tls: bool) -> Option<Self> {
        let certificates = if uses_tls { Some(Certificates::new()?) } else { None };
        let options = || {
            // Turn off client certificates. Verifying them in the TLS handshakes of all test runs
            // would keep a CPU core busy.
            let tls = certificates.iter().flat_map(|it| {
                [it.server_options(free_port()), deployment::words("--tls-auth-clients no")]
                    .concat()
            });
            let durable = DURABLE.iter().filter(|_| fault.layout == Layout::DurableServer);
            tls.chain(durable.map(ToString::to_string)).collect::<Vec<_>>()
        };

        let mut servers = match fault.layout {
            Layout::Cluster => deployment::cluster(3, 1, options)?,
            _ => vec![deployment::server(&options())?],
        };
        if matches!(fault.layout, Layout::Pair | Layout::Sentinel) {
            servers.push(replica_of(&servers[0], &options()));
        }
        if fault.layout == Layout::Sentinel {
            servers.push(deployment::sentinel(&servers[0], &[]));
        }

        let port = client_port(&servers[0]);
        let proxy = match fault.layout {
            Layout::BehindProxy | Layout::Pair => Some(Proxy::start(port, Duration::ZERO).await),
            _ => None,
        };
        let port = proxy.as_ref().map_or(port, Proxy::port);

        let url = match (fault.layout, &certificates) {
            (Layout::Cluster, _) => deployment::cluster_url(&servers[..2]),
            (Layout::Sentinel, _) => {
                format!("redis+sentinel://{LOGIN}127.0.0.1:{}/main", servers[2].port())
            }
            (_, Some(tls)) => format!("rediss://{LOGIN}127.0.0.1:{port}?{}", tls.query()),
            (_, None) => format!("redis://{LOGIN}127.0.0.1:{port}"),
        };
        Some(Self { url, servers, proxy, _certificates: certificates })
    }

    fn proxy(&self) -> &Proxy {
        self.proxy.as_ref().unwrap()
    }
}

fn client_port(server: &Server) -> u16 {
    deployment::tls_port(server).unwrap_or(server.port())
}

fn freeze(server: &Server) {
    server.signal("-STOP");
    sleep(OUTAGE);
    server.signal("-CONT");
}
