//! Nodes that each have their own network namespace and their own clock. All faults come from outside.

pub(crate) mod network;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use futures_util::future::join_all;
use redis::aio::MultiplexedConnection;
use serde_json::{Value as Json, json};
use tempfile::TempDir;
use testing::{FakeClock, eventually};

use crate::cluster::{connect, run, text};
use network::{ip, shell};

pub(crate) struct Lab {
    processes: BTreeMap<u8, Child>,
    clocks: BTreeMap<u8, FakeClock>,
    options: &'static [&'static str],
    folder: TempDir,
    http: reqwest::Client,
}

impl Lab {
    /// Starts the nodes 1 to `count`. Returns `None` if the test has nothing left to do, because it has
    /// passed inside the namespaces or is skipped.
    pub(crate) async fn start(count: u8, options: &'static [&'static str]) -> Option<Self> {
        FakeClock::new("+0").filter(|_| network::enter())?;
        let http = reqwest::Client::builder().no_proxy().build().unwrap();
        let (processes, clocks) = Default::default();
        let mut lab = Self { processes, clocks, options, folder: TempDir::new().unwrap(), http };
        let members: Vec<_> = (1..=count).collect();
        for node in &members {
            lab.spawn(*node, "--members", &members);
        }
        lab.until_ready(&members).await;
        Some(lab)
    }

    /// Starts a node. `option` says what `nodes` are.
    pub(crate) fn spawn(&mut self, node: u8, option: &str, nodes: &[u8]) {
        let clock = self.clocks.entry(node).or_insert_with(|| {
            network::add(node);
            FakeClock::new("+0").unwrap()
        });
        let nodes: Vec<_> = nodes.iter().copied().map(name).collect();
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{node}")).args(clock.command());
        command.args([env!("CARGO_BIN_EXE_kv"), "--supervised", "--data"]).arg(self.folder(node));
        command.args(["--node", &name(node), "--resp", &clients(node), option, &nodes.join(",")]);
        command.args(["--listen", &format!("{}:7650", ip(node))]).args(self.options);
        let log = File::options().create(true).append(true).open(self.log_file(node));
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log.unwrap());
        assert!(self.processes.insert(node, command.spawn().unwrap()).is_none());
    }

    /// Starts a new node, or one that was killed.
    pub(crate) fn join(&mut self, node: u8) {
        self.spawn(node, "--join", &self.running());
    }

    pub(crate) fn running(&self) -> Vec<u8> {
        self.processes.keys().copied().collect()
    }

    pub(crate) fn kill(&mut self, node: u8) {
        let mut process = self.processes.remove(&node).unwrap();
        process.kill().unwrap();
        process.wait().unwrap();
    }

    /// Sends a signal, such as `-STOP`.
    pub(crate) fn signal(&self, node: u8, signal: &str) {
        shell(&format!("kill {signal} {}", self.processes[&node].id()));
    }

    /// Sets the offset of a node's clock, such as `-2` or `+365d`.
    pub(crate) fn set_clock(&self, node: u8, offset: &str) {
        self.clocks[&node].set(offset);
    }

    pub(crate) fn folder(&self, node: u8) -> PathBuf {
        self.folder.path().join(node.to_string())
    }

    pub(crate) fn log(&self, node: u8) -> String {
        fs::read_to_string(self.log_file(node)).unwrap()
    }

    fn log_file(&self, node: u8) -> PathBuf {
        self.folder(node).with_extension("log")
    }

    async fn get(&self, node: u8, path: &str) -> Option<String> {
        let response = self.http.get(format!("http://{}:7650{path}", ip(node))).send().await;
        response.ok()?.text().await.ok()
    }

    /// Returns how a node is, or `null` if it does not answer.
    pub(crate) async fn status(&self, node: u8) -> Json {
        self.get(node, "/").await.map_or(Json::Null, |text| serde_json::from_str(&text).unwrap())
    }

    /// Returns the sum of a line of `/metrics` over some nodes.
    pub(crate) async fn metric(&self, nodes: &[u8], name: &str) -> u64 {
        let texts = join_all(nodes.iter().map(|node| self.get(*node, "/metrics"))).await;
        let value = |text: Option<String>| {
            text?.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok())
        };
        texts.into_iter().map(|text| value(text).expect(name)).sum()
    }

    /// Waits until these nodes have recovered, and know and reach each other as full members.
    pub(crate) async fn until_ready(&self, nodes: &[u8]) {
        for node in nodes {
            eventually(&format!("node {node} is ready"), async || {
                let status = self.status(*node).await;
                let list = |field: &str| status[field].as_array().unwrap().iter();
                let is_up = |other: String| {
                    list("view").any(|member| member["node"] == other && member["state"] == "up")
                        && list("down").all(|down| *down != other)
                };
                status["recovering"] == false && nodes.iter().copied().map(name).all(is_up)
            })
            .await;
        }
    }

    /// Waits until each of `nodes` reaches all nodes except `down`.
    pub(crate) async fn until_down(&self, nodes: &[u8], down: &[u8]) {
        let down = json!(down.iter().copied().map(name).collect::<Vec<_>>());
        for node in nodes {
            eventually("nodes are down", async || self.status(*node).await["down"] == down).await;
        }
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        self.running().into_iter().for_each(|node| self.kill(node));
        for node in self.clocks.keys().filter(|_| std::thread::panicking()) {
            eprintln!("node {node}:\n{}", self.log(*node));
        }
    }
}

/// Returns the address of a node for other nodes.
pub(crate) fn name(node: u8) -> String {
    format!("{}:7700", ip(node))
}

/// Returns the address of a node for Redis clients.
pub(crate) fn clients(node: u8) -> String {
    format!("{}:7600", ip(node))
}

pub(crate) async fn client(node: u8) -> MultiplexedConnection {
    connect(&clients(node)).await.unwrap()
}

/// The number of keys that [`each_key`] uses: enough for every combination of replicas.
pub(crate) const KEYS: u64 = 60;

/// Runs a command at a node for all keys at once. `@` stands for the key.
pub(crate) async fn try_each_key(node: u8, command: &str) -> Vec<redis::RedisResult<redis::Value>> {
    let client = client(node).await;
    let commands = (0..KEYS).map(|index| command.replace('@', &format!("key:{index}")));
    join_all(commands.map(async |command| run(&mut client.clone(), &command).await)).await
}

/// Like [`try_each_key`], but all commands must succeed.
pub(crate) async fn each_key(node: u8, command: &str) -> Vec<redis::Value> {
    try_each_key(node, command).await.into_iter().map(|reply| reply.expect(command)).collect()
}

/// Checks that all keys have this value at a node.
pub(crate) async fn expect_keys(node: u8, value: Option<&str>) {
    let mut client = client(node).await;
    for index in 0..KEYS {
        let found = text(&mut client, &format!("GET key:{index}")).await;
        assert_eq!(found.as_deref(), value, "key:{index} at node {node}");
    }
}

/// Runs `kv` as an operator would. Returns its output or its error.
pub(crate) async fn kv(options: &[&str]) -> Result<String, String> {
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_kv"));
    let output = tokio::time::timeout(PATIENCE, command.args(options).kill_on_drop(true).output());
    let output = output.await.expect("kv ends").unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Asks the node `at` to remove a member, and waits until it has left.
pub(crate) async fn remove(at: u8, member: u8) -> Result<String, String> {
    kv(&["--node", &name(at), "--remove", &name(member)]).await
}

/// Enough time for nodes to copy their data on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);
