//! The trait and the description through which a system under test tells the conformance suite how
//! to start and use it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::client::Client;
use super::request::LISTEN;
use super::route::Route;
use super::{Result, routes};
use crate::release::executable;

/// A system under test: its description, and what its users do.
// Each test scenario runs on one thread, so the futures need not be `Send`.
#[allow(async_fn_in_trait)]
pub trait System: Sync {
    /// Returns how to start the system, and its routes.
    fn describe(&self) -> Description;

    /// Gives a new client its own account and credentials, and creates the resources that the
    /// routes' example requests refer to.
    ///
    /// If you store a placeholder named `secret` in the client, the suite's access control test
    /// checks that the placeholder's value appears in no response to another client.
    async fn sign_up(&self, client: &mut Client, role: Role) -> Result;

    /// Performs one round of a well-behaved user's requests, and checks the responses.
    ///
    /// The probe should use every dependency, so that it fails if one of them has not recovered.
    /// The suite runs it repeatedly, with pauses of only 150 ms during an attack.
    async fn probe(&self, client: &Client) -> Result;

    /// Revokes the credentials of a client. Returns a client for each kind of credential that must
    /// not work anymore.
    async fn revoke(&self, _client: Client) -> Result<Vec<Client>> {
        Ok(Vec::new())
    }

    /// Returns the routes that the running system has, such as `GET /links/{code}`, with `*` for
    /// any method.
    ///
    /// By default, these are the routes that the server reports at `/.well-known/routes`.
    async fn routes(&self, client: &Client) -> Result<Vec<String>> {
        routes::reported_routes(client).await
    }
}

/// The role of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// An ordinary user.
    User,
    /// A user who manages the system.
    Operator,
}

/// A server that the nodes of a cluster need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dependency {
    /// The PostgreSQL database that is passed to `--store`.
    Postgres,
    /// The Redis server that is passed to `--redis`.
    Redis,
    /// The S3 bucket that is passed to `--objects`.
    S3,
    /// Another node of the system.
    Peer,
}

/// The description of a system: how to start it, which limits it must stay within, and which routes
/// it has.
#[derive(Clone, Debug)]
#[must_use]
pub struct Description {
    pub(super) name: String,
    pub(super) program: PathBuf,
    pub(super) is_optimized: bool,
    pub(super) directory: PathBuf,
    pub(super) options: Vec<String>,
    pub(super) low_rate_limit: Vec<String>,
    pub(super) env: Vec<(String, String)>,
    pub(super) ports: Vec<(&'static str, u16)>,
    pub(super) peer_port: Option<&'static str>,
    pub(super) nodes: usize,
    pub(super) runs_alone: bool,
    pub(super) readme_ports: Vec<(u16, u16)>,
    pub(super) dependencies: Vec<(Dependency, &'static str)>,
    pub(super) routes: Vec<Route>,
    pub(super) http2_port: Option<&'static str>,
    pub(super) deadline: Duration,
    pub(super) lease: Duration,
    pub(super) latency: Duration,
    pub(super) memory: u64,
    pub(super) caches: u64,
    pub(super) quota: u64,
    pub(super) readme_setup: String,
}

impl Description {
    /// Describes a program, given its path, the directory of its package, and the default port of
    /// `--listen`.
    ///
    /// If `VOUSSOIR_RELEASE` names a directory, the suite runs the program of the same name from
    /// there.
    pub fn new(program: impl AsRef<Path>, directory: impl Into<PathBuf>, port: u16) -> Self {
        let program = program.as_ref();
        let name = program.file_name().expect("the path of a program").to_string_lossy();
        let executable = executable(program.to_str().expect("a path in UTF-8"));

        Self {
            name: name.into_owned(),
            is_optimized: Path::new(&executable) != program || !cfg!(debug_assertions),
            program: std::path::absolute(executable).unwrap(),
            directory: directory.into(),
            options: Vec::new(),
            low_rate_limit: vec!["--client-rate".to_owned(), "1/min burst 10".to_owned()],
            env: Vec::new(),
            ports: vec![(LISTEN, port)],
            peer_port: None,
            nodes: 2,
            runs_alone: true,
            readme_ports: Vec::new(),
            dependencies: Vec::new(),
            routes: Vec::new(),
            http2_port: None,
            deadline: Duration::from_secs(30),
            lease: Duration::ZERO,
            latency: Duration::from_millis(300),
            memory: 100_000_000,
            caches: 0,
            quota: 1_000_000,
            readme_setup: String::new(),
        }
    }

    /// Adds options for each node. The suite adds the ports, `--store`, `--redis`, and `--objects`.
    /// It starts each node in a new directory.
    pub fn options(mut self, options: &[&str]) -> Self {
        self.options.extend(options.iter().map(ToString::to_string));
        self
    }

    /// Sets the options that limit a client to at most 20 requests per minute. The suite uses this
    /// low limit to check that each route is rate limited, however slow the machine is. The default
    /// is a low value for the `--client-rate` option from `common`.
    pub fn low_rate_limit(mut self, options: &[&str]) -> Self {
        self.low_rate_limit = options.iter().map(ToString::to_string).collect();
        self
    }

    /// Sets an environment variable for each node, and for the commands of the README.
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.env.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Adds a port, given the option that sets its address (such as `--resp`) and its default
    /// number.
    pub fn port(mut self, option: &'static str, default: u16) -> Self {
        self.ports.push((option, default));
        self
    }

    /// Declares a cluster whose nodes talk to each other, given the number of nodes, and the option
    /// that sets the address on which a node listens for its peers.
    ///
    /// Each node gets a proxy in front of this port. In the [options](Self::options), `{peer}`
    /// becomes the address of the node's own proxy, and `{peers}` the addresses of all, separated
    /// by commas.
    pub fn peers(mut self, nodes: usize, option: &'static str) -> Self {
        self.nodes = nodes;
        self.peer_port = Some(option);
        self
    }

    /// Declares that a single node cannot work alone, so that the suite starts a cluster where it
    /// would otherwise start one node.
    pub fn only_cluster(mut self) -> Self {
        self.runs_alone = false;
        self
    }

    /// Adds a dependency of the cluster, and the metric that shows its faults. The suite adds up
    /// all series in `/metrics` whose line contains `metric`, and requires that sum to change
    /// during a fault.
    ///
    /// Without dependencies, the suite tests only a single node.
    pub fn depends_on(mut self, dependency: Dependency, metric: &'static str) -> Self {
        self.dependencies.push((dependency, metric));
        self
    }

    /// Adds routes.
    pub fn routes(mut self, routes: impl IntoIterator<Item = Route>) -> Self {
        self.routes.extend(routes);
        self
    }

    /// Declares that a port also speaks HTTP/2 without TLS. `option` is the option that sets the
    /// port's address, such as `--listen`. The suite then attacks the port's HTTP routes over both
    /// HTTP/1.1 and HTTP/2.
    pub fn http2(mut self, option: &'static str) -> Self {
        self.http2_port = Some(option);
        self
    }

    /// Sets the time within which the system responds to every request. The default is 30 s, as in
    /// `common`.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Sets how long the system may wait for a lease to expire, according to its documentation. The
    /// suite allows this much time for a recovery, in addition to the usual 15 s.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// Sets the highest acceptable median latency for each of the requests that `System::probe`
    /// sends during an attack. The default is 300 ms.
    ///
    /// It applies only to optimized builds. For unoptimized ones, the threshold is 10 s.
    pub fn latency(mut self, latency: Duration) -> Self {
        self.latency = latency;
        self
    }

    /// Sets by how many bytes one client is allowed to increase a node's memory usage, not counting
    /// its caches. The default is 100 MB.
    pub fn memory(mut self, bytes: u64) -> Self {
        self.memory = bytes;
        self
    }

    /// Sets the total size in bytes of the system's caches. Memory usage is allowed to grow by this
    /// much on top of the usual limit.
    pub fn caches(mut self, bytes: u64) -> Self {
        self.caches = bytes;
        self
    }

    /// Sets how many bytes an attacking client and `System::probe` together are allowed to store
    /// during an attack. The default is 1 MB.
    pub fn quota(mut self, bytes: u64) -> Self {
        self.quota = bytes;
        self
    }

    /// Sets a shell script that creates the files that the README expects its reader to have, such
    /// as `cat.mp4`.
    pub fn readme_setup(mut self, script: &str) -> Self {
        script.clone_into(&mut self.readme_setup);
        self
    }

    /// Declares that the README's commands use `count` consecutive ports, starting at the port
    /// `default`. Otherwise, the suite assumes 20.
    pub fn readme_ports(mut self, default: u16, count: u16) -> Self {
        self.readme_ports.push((default, count));
        self
    }

    pub(super) fn needs(&self, dependency: Dependency) -> bool {
        self.dependencies.iter().any(|&(other, _)| other == dependency)
    }

    /// Returns the option, such as `--listen`, that sets the port on which `/metrics` is served.
    pub(super) fn metrics_port(&self) -> &'static str {
        let route = self.routes.iter().find(|route| route.path == "/metrics");
        route.map_or(LISTEN, |route| route.request.port)
    }
}
