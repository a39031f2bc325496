//! The fault lab, in which each node has its own network namespace, clock, and disk. Faults are
//! injected from outside the nodes' processes.

pub(crate) mod disk;
pub(crate) mod network;
pub(crate) mod stranger;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use redis::aio::MultiplexedConnection;
use serde_json::{Value as Json, json};
use testing::{FakeClock, eventually, installed};

use crate::cluster::{connect, run, text};
use network::{ip, shell};

pub(crate) struct Lab {
    processes: BTreeMap<u8, Child>,
    clocks: BTreeMap<u8, FakeClock>,
    options: &'static [&'static str],
    http: reqwest::Client,
}

impl Lab {
    /// Starts nodes 1 to `count`. The test runs itself again inside new namespaces, and only that
    /// inner run gets a lab. Returns `None` in the outer run, or if the test is skipped.
    pub(crate) async fn start(count: u8, options: &'static [&'static str]) -> Option<Self> {
        FakeClock::new("+0").filter(|_| installed("cc") && network::enter())?;
        disk::compile_library();
        let http = reqwest::Client::builder().no_proxy().build().unwrap();
        let mut lab = Self { processes: BTreeMap::new(), clocks: BTreeMap::new(), options, http };

        let members: Vec<_> = (1..=count).collect();
        for node in &members {
            lab.spawn(*node, "--members", &members);
        }
        lab.until_ready(&members).await;
        Some(lab)
    }

    /// Starts a node. `option` is `--members` or `--join`, and `nodes` is its value.
    pub(crate) fn spawn(&mut self, node: u8, option: &str, nodes: &[u8]) {
        let addresses = format!(
            "--node {} --resp {} --listen {}:7650",
            peer_address(node),
            client_address(node),
            ip(node)
        );
        self.spawn_with(
            node,
            &format!("{addresses} {option} {} {}", peer_addresses(nodes), self.options.join(" ")),
        );
    }

    /// Starts a node with these options. Unlike `spawn`, adds neither addresses nor the options
    /// that were passed to `start`.
    pub(crate) fn spawn_with(&mut self, node: u8, options: &str) {
        let process = self.kv_command(node, options).spawn().unwrap();
        assert!(self.processes.insert(node, process).is_none());
    }

    /// Starts a node, and asserts that it exits with an error. Returns what it has logged.
    pub(crate) async fn refused_start(&mut self, node: u8, options: &str) -> String {
        let mut command = self.kv_command(node, options);
        let earlier = self.log(node).len();
        let process = Mutex::new(command.spawn().unwrap());
        let status = || process.lock().try_wait().unwrap();
        eventually("the node refuses to start", async || status().is_some()).await;

        assert!(!status().unwrap().success());
        self.log(node).split_off(earlier)
    }

    /// Returns a command that runs its arguments in a node's network namespace and working
    /// directory.
    pub(crate) fn command(&mut self, node: u8) -> Command {
        self.clocks.entry(node).or_insert_with(|| {
            network::add(node);
            disk::add(node);
            FakeClock::new("+0").unwrap()
        });

        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{node}")).current_dir(disk::root(node));
        command
    }

    fn kv_command(&mut self, node: u8, options: &str) -> Command {
        let mut command = self.command(node);
        for word in self.clocks[&node].command() {
            command.arg(word.replace("LD_PRELOAD=", &format!("LD_PRELOAD={} ", disk::LIBRARY)));
        }
        command.args([env!("CARGO_BIN_EXE_kv"), "--supervised"]).args(options.split_whitespace());
        command.envs(disk::environment(node)).env("RUST_LOG", "kv=info,warn");

        let log = File::options().create(true).append(true).open(log_file(node));
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log.unwrap());
        command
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

    pub(crate) fn log(&self, node: u8) -> String {
        assert!(self.clocks.contains_key(&node));
        fs::read_to_string(log_file(node)).unwrap_or_default()
    }

    async fn get(&self, node: u8, path: &str) -> Option<String> {
        let response = self.http.get(format!("http://{}:7650{path}", ip(node))).send().await;
        response.ok()?.text().await.ok()
    }

    /// Requests `/healthz`, and returns the error message if the check fails.
    pub(crate) async fn health(&self, node: u8) -> Result<(), String> {
        let response = self.http.get(format!("http://{}:7650/healthz", ip(node))).send().await;
        let response = response.map_err(|error| error.to_string())?;
        if response.status() == 200 {
            Ok(())
        } else {
            Err(response.text().await.unwrap_or_default())
        }
    }

    /// Returns the status of a node, or `null` if it does not respond.
    pub(crate) async fn status(&self, node: u8) -> Json {
        self.get(node, "/").await.map_or(Json::Null, |text| serde_json::from_str(&text).unwrap())
    }

    /// Returns the sum of one metric over the given nodes.
    pub(crate) async fn metric(&self, nodes: &[u8], name: &str) -> u64 {
        let texts = join_all(nodes.iter().map(|node| self.get(*node, "/metrics"))).await;
        let value = |text: Option<String>| {
            text?.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok())
        };
        texts.into_iter().map(|text| value(text).expect(name)).sum()
    }

    /// Waits until these nodes are healthy, see each other as up, reachable, and not out of disk
    /// space, and know of no node that is leaving.
    pub(crate) async fn until_ready(&self, nodes: &[u8]) {
        for node in nodes {
            eventually(&format!("node {node} is ready"), async || {
                let status = self.status(*node).await;
                let list = |field: &str| status[field].as_array().unwrap().iter();
                let is_up = |other: String| {
                    list("view").any(|member| member["node"] == other && member["state"] == "up")
                        && list("down").chain(list("full")).all(|node| *node != other)
                };
                status["recovering"] == false
                    && status["problem"].is_null()
                    && nodes.iter().copied().map(peer_address).all(is_up)
                    && list("view").all(|member| member["state"] != "leaving")
            })
            .await;
        }
    }

    /// Waits until `node` reports that it is waiting for exactly the nodes in `others`. A wait
    /// whose reason is that `node` is still copying keys does not count.
    pub(crate) async fn until_waiting_for(&self, node: u8, others: &[u8]) {
        eventually(&format!("node {node} waits for {others:?}"), async || {
            let status = self.status(node).await;
            status["waiting_for"].as_object().is_some_and(|waits| {
                waits.keys().cloned().eq(others.iter().copied().map(peer_address))
                    && waits.values().all(|reason| !reason.to_string().contains("copying"))
            })
        })
        .await;
    }

    /// Waits until each of `nodes` reports exactly the nodes in `down` as down.
    pub(crate) async fn until_down(&self, nodes: &[u8], down: &[u8]) {
        let down = json!(down.iter().copied().map(peer_address).collect::<Vec<_>>());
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

/// Returns the address at which a node serves other nodes.
pub(crate) fn peer_address(node: u8) -> String {
    format!("{}:7700", ip(node))
}

/// Returns the addresses of some nodes, separated by commas.
pub(crate) fn peer_addresses(nodes: &[u8]) -> String {
    nodes.iter().copied().map(peer_address).collect::<Vec<_>>().join(",")
}

fn log_file(node: u8) -> String {
    format!("/run/{node}.log")
}

/// Returns the address at which a node serves Redis clients.
pub(crate) fn client_address(node: u8) -> String {
    format!("{}:7600", ip(node))
}

pub(crate) async fn client(node: u8) -> MultiplexedConnection {
    connect(&client_address(node)).await.unwrap()
}

/// The number of keys that [`each_key`] uses. It is meant to be enough to cover every combination
/// of replicas.
pub(crate) const KEYS: u64 = 60;

/// Runs a command at a node for all keys concurrently. `@` is a placeholder for the key.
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
pub(crate) async fn kv(options: &str) -> Result<String, String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kv"));
    command.args(options.split_whitespace());
    output(command).await
}

/// Runs a command, and returns its output or its error.
pub(crate) async fn output(command: Command) -> Result<String, String> {
    let output = tokio::process::Command::from(command).kill_on_drop(true).output();
    let output = tokio::time::timeout(PATIENCE, output).await.expect("the command ends").unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Asks the node `at` to remove `member` from the cluster, and waits until `member` has left.
pub(crate) async fn remove(at: u8, member: u8) -> Result<String, String> {
    kv(&format!("--node {} --remove {}", peer_address(at), peer_address(member))).await
}

/// The timeout for an admin command. It leaves nodes enough time to copy their data on a busy
/// machine.
const PATIENCE: Duration = Duration::from_secs(120);
