//! Starts replicas, sentinels, clusters, and servers with TLS.

use std::process::Command;

use tempfile::TempDir;

use crate::server::{Server, free_port, wait_until};

/// The options for a server that keeps all of its data across a restart.
pub(crate) const DURABLE: &[&str] = &["--appendonly", "yes", "--appendfsync", "always"];

/// The user name and password from [`documented_acl`], in the form that a Redis URL needs.
pub(crate) const LOGIN: &str = "app:secret@";

/// Returns the `ACL SETUSER` command that the documentation in `src/operations.rs` recommends.
pub(crate) fn documented_acl() -> &'static str {
    let mut lines =
        include_str!("../../src/operations.rs").lines().map(|line| line.trim_start_matches("//! "));
    lines.find(|line| line.starts_with("ACL SETUSER")).unwrap()
}

/// Starts a server with the user from [`documented_acl`]. The user is passed on the command line,
/// so that it survives a restart.
pub(crate) fn server(options: &[String]) -> Option<Server> {
    let user = documented_acl().split_whitespace().skip(2);
    let mut all = vec!["--repl-diskless-sync-delay", "0", "--user"];
    all.extend(user.chain(options.iter().map(String::as_str)));
    Server::start(&all)
}

pub(crate) fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

pub(crate) fn replica_of(primary: &Server, options: &[String]) -> Server {
    let replica = server(options).unwrap();
    let port = tls_port(primary).filter(|_| options.iter().any(|it| it == "--tls-replication"));
    replica.run(&format!("REPLICAOF 127.0.0.1 {}", port.unwrap_or(primary.port())));
    wait_for_link(&replica);
    replica
}

/// Pauses all writes on the primary, and waits until the replica has caught up.
pub(crate) fn finish_replication(primary: &Server, replica: &Server) {
    primary.run("CLIENT PAUSE 60000 WRITE");
    let offset = |server: &Server| server.info::<u64>("master_repl_offset");
    wait_until("the replica has all writes", || offset(replica) >= offset(primary));
}

/// Starts a sentinel that monitors `primary` under the name `main`, and waits until it has
/// discovered the replica.
pub(crate) fn sentinel(primary: &Server, options: &[String]) -> Server {
    let port = tls_port(primary).unwrap_or(primary.port());
    let mut all = vec!["--sentinel"];
    all.extend(options.iter().map(String::as_str));

    let sentinel = Server::start(&all).unwrap();
    sentinel.run(&format!("SENTINEL MONITOR main 127.0.0.1 {port} 1"));
    wait_until("the sentinel knows the replica", || {
        format!("{:?}", sentinel.query::<redis::Value>("SENTINEL REPLICAS main")).contains("\"ok\"")
    });
    sentinel
}

/// Starts a cluster, and returns its primaries followed by its replicas. All replicas follow the
/// first primary.
pub(crate) fn cluster(
    primaries: usize,
    replicas: usize,
    options: impl Fn() -> Vec<String>,
) -> Option<Vec<Server>> {
    let bus_ports: Vec<_> = (0..primaries + replicas).map(|_| free_port()).collect();
    let start = |bus_port| {
        server(
            &[words(&format!("--cluster-enabled yes --cluster-port {bus_port}")), options()]
                .concat(),
        )
    };
    let nodes: Vec<_> = bus_ports.iter().map(start).collect::<Option<_>>()?;

    for (index, node) in nodes.iter().enumerate() {
        if index < primaries {
            let [first, end] = [index, index + 1].map(|index| 16_384 * index / primaries);
            node.run(&format!("CLUSTER SET-CONFIG-EPOCH {}", index + 1));
            node.run(&format!("CLUSTER ADDSLOTSRANGE {first} {}", end - 1));
        }
        for (other, bus_port) in nodes.iter().zip(&bus_ports).take(index) {
            let port = tls_port(other).unwrap_or(other.port());
            node.run(&format!("CLUSTER MEET 127.0.0.1 {port} {bus_port}"));
        }
    }
    for node in &nodes {
        let is_ready = || node.query::<String>("CLUSTER INFO").contains("cluster_state:ok");
        wait_until("the cluster is ready", is_ready);
    }

    for replica in &nodes[primaries..] {
        replica.run(&format!("CLUSTER REPLICATE {}", nodes[0].query::<String>("CLUSTER MYID")));
        wait_for_link(replica);
    }
    Some(nodes)
}

pub(crate) fn cluster_url(nodes: &[Server]) -> String {
    let addresses: Vec<_> = nodes.iter().map(|node| format!("127.0.0.1:{}", node.port())).collect();
    format!("redis+cluster://{LOGIN}{}", addresses.join(","))
}

/// Returns the server's TLS port, if it has one. Tests use the plaintext port to control the
/// server.
pub(crate) fn tls_port(server: &Server) -> Option<u16> {
    let (_, port): (String, u16) = server.query("CONFIG GET tls-port");
    (port > 0).then_some(port)
}

fn wait_for_link(replica: &Server) {
    let is_up = || replica.info::<String>("master_link_status").as_deref() == Some("up");
    wait_until("the replica has the data", is_up);
}

/// A certificate authority, and a certificate that servers and clients on this machine share.
pub(crate) struct Certificates(TempDir);

impl Certificates {
    pub(crate) const ELLIPTIC: &str = "ec -pkeyopt ec_paramgen_curve:P-256";

    /// Creates the certificates. If TLS is not available, reports the test as skipped and returns
    /// `None`, or panics in CI.
    pub(crate) fn new() -> Option<Self> {
        Self::with(Self::ELLIPTIC, "IP:127.0.0.1")
    }

    /// Like `new`, but takes the key type and the certificate's subject alternative name, both in
    /// openssl's syntax.
    pub(crate) fn with(key: &str, name: &str) -> Option<Self> {
        if !cfg!(feature = "tls") || Command::new("openssl").arg("version").output().is_err() {
            assert!(std::env::var_os("CI").is_none(), "openssl or the feature `tls` is missing");
            test_support::report_skipped_test("openssl or the feature `tls` is missing");
            return None;
        }

        let directory = TempDir::new().unwrap();
        let create = format!("req -x509 -newkey {key} -nodes");
        let authority = "-subj /CN=ca -keyout ca.key -out ca.pem";
        let leaf = format!(
            "-subj /CN=leaf -keyout leaf.key -out leaf.pem -CA ca.pem -CAkey ca.key \
             -addext basicConstraints=CA:FALSE -addext subjectAltName={name}"
        );
        for options in [authority, &leaf] {
            let mut openssl = Command::new("openssl");
            openssl.current_dir(&directory).args(words(&create)).args(words(options));
            let output = openssl.output().unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        }
        Some(Self(directory))
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Returns the options that make a server also accept TLS on `port`, and ask for a client
    /// certificate.
    pub(crate) fn server_options(&self, port: u16) -> Vec<String> {
        let [ca, cert, key] = ["ca.pem", "leaf.pem", "leaf.key"].map(|name| self.path(name));
        words(&format!(
            "--tls-port {port} --tls-ca-cert-file {ca} --tls-cert-file {cert} --tls-key-file {key}"
        ))
    }

    /// Returns the query string that makes a Redis URL use these certificates.
    pub(crate) fn query(&self) -> String {
        let [ca, cert, key] = ["ca.pem", "leaf.pem", "leaf.key"].map(|name| self.path(name));
        format!("ca_file={ca}&cert_file={cert}&key_file={key}")
    }
}
