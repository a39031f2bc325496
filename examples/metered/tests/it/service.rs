//! Runs the program's processes, and the Redis and the providers that they share.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use reqwest::{Client, RequestBuilder, StatusCode};
use sqlx::{Connection, Executor, PgConnection};
use tempfile::TempDir;
use testing::{Data, until};
use voussoir::ratelimit::{CalendarMonth, Key};
use voussoir::redis::{Redis, SharedLimiter};

use crate::provider::{Provider, Totals};

pub(crate) const BUDGET: u32 = 1_000_000;

/// A child process that is killed when it is dropped.
pub(crate) struct Process(Child);

impl Process {
    pub(crate) fn kill(&mut self) {
        _ = (self.0.kill(), self.0.wait());
    }

    /// Sends a signal, such as `-STOP`.
    pub(crate) fn signal(&self, signal: &str) {
        let id = self.0.id().to_string();
        assert!(Command::new("kill").args([signal, &id]).status().unwrap().success());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

pub(crate) struct Service {
    pub(crate) redis: Process,
    pub(crate) providers: [Arc<Provider>; 2],
    redis_url: String,
    directory: TempDir,
}

impl Service {
    pub(crate) async fn start() -> Option<Self> {
        testing::installed("redis-server").then_some(())?;
        let directory = TempDir::new().unwrap();
        let redis = start_redis(directory.path());
        let redis_url = format!("unix://{}/socket", directory.path().display());
        let providers = [Provider::start().await, Provider::start().await];

        let service = Self { redis, providers, redis_url, directory };
        service.wait_for_redis().await;
        Some(service)
    }

    /// Starts Redis again after it was killed, with the data that it had.
    pub(crate) async fn restart_redis(&mut self) {
        self.redis = start_redis(self.directory.path());
        self.wait_for_redis().await;
    }

    /// Replaces Redis with one that has no data.
    pub(crate) async fn lose_redis_data(&mut self) {
        self.redis.kill();
        fs::remove_dir_all(self.directory.path().join("appendonlydir")).unwrap();
        self.restart_redis().await;
    }

    /// Runs a Lua script that has no double quotes, and that returns nothing.
    pub(crate) fn run_script(&self, script: &str) {
        let mut socket = UnixStream::connect(self.directory.path().join("socket")).unwrap();
        socket.write_all(format!("EVAL \"{script}\" 0\r\n").as_bytes()).unwrap();

        let mut reply = [0; 3];
        socket.read_exact(&mut reply).unwrap();
        assert_eq!(&reply, b"$-1");
    }

    /// Writes the file of the customers' terms. Only nodes that start after it exists read it.
    pub(crate) fn set_terms(&self, json: &str) {
        fs::write(self.terms_file(), json).unwrap();
    }

    pub(crate) async fn start_node(&self, database: &str) -> Node {
        let directory = TempDir::new().unwrap();
        let log = directory.path().join("log");
        let output = directory.path().join("unbilled.jsonl");

        let mut command = program(database);
        command.env("REDIS_URL", &self.redis_url).env("LISTEN", "127.0.0.1:0");
        command.env("PROVIDERS", format!("{} {}", self.providers[0].url, self.providers[1].url));
        if self.terms_file().exists() {
            command.env("CUSTOMERS", self.terms_file());
        }
        command.stdout(File::create(&output).unwrap()).stderr(File::create(&log).unwrap());
        let process = Process(command.spawn().unwrap());

        let url = || {
            let log = fs::read_to_string(&log).unwrap();
            Some(log.split_once("ready on ")?.1.split_once('\n')?.0.to_owned())
        };
        until("the program is ready", async || url().is_some()).await;
        let api = Api { url: url().unwrap(), client: Client::new() };
        Node { api, process, output, log, _directory: directory }
    }

    /// Returns what both providers have billed.
    pub(crate) fn billed(&self) -> Totals {
        sum(self.providers.iter().flat_map(|provider| provider.billed.lock().clone()))
    }

    /// Returns how much of a customer's default budget is left in Redis.
    pub(crate) async fn budget_left(&self, customer: &str) -> i64 {
        i64::from(BUDGET) - self.used(customer, CalendarMonth::new(BUDGET)).await
    }

    /// Returns how much of `month` a customer has used according to Redis, up to its limit.
    pub(crate) async fn used(&self, customer: &str, month: CalendarMonth) -> i64 {
        let key = Key::new(customer).with_limit(month);
        let decision = self.budget_limiter().await.peek_n(&key, 0).await;
        assert!(!decision.is_fallback());
        (decision.limit() - decision.remaining()).into()
    }

    /// Returns the customers' limiter, with the default budget as its plan.
    pub(crate) async fn budget_limiter(&self) -> SharedLimiter {
        let redis = Redis::connect(&self.redis_url).await.unwrap();
        let redis = redis.with_timeout(Duration::from_secs(10));
        SharedLimiter::builder("budget", CalendarMonth::new(BUDGET)).build(&redis).unwrap()
    }

    async fn wait_for_redis(&self) {
        let is_ready = async || {
            Redis::connect(&self.redis_url).await.is_ok()
                && !self.budget_limiter().await.peek("probe").await.is_fallback()
        };
        until("Redis is ready", is_ready).await;
    }

    fn terms_file(&self) -> PathBuf {
        self.directory.path().join("customers.json")
    }
}

fn start_redis(directory: &Path) -> Process {
    let mut command = Command::new("redis-server");
    command.args(["--port", "0", "--unixsocket", "socket", "--maxmemory-policy", "noeviction"]);
    command.args(["--appendonly", "yes", "--appendfsync", "no", "--save", ""]);
    Process(command.current_dir(directory).stdout(Stdio::null()).spawn().unwrap())
}

/// One process of the program.
pub(crate) struct Node {
    pub(crate) api: Api,
    pub(crate) process: Process,
    output: PathBuf,
    log: PathBuf,
    _directory: TempDir,
}

impl Node {
    /// Returns the charges that the process has printed so far.
    pub(crate) fn saved(&self) -> String {
        fs::read_to_string(&self.output).unwrap()
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    /// Stops the process with `SIGTERM`, and returns all the charges that it has printed.
    pub(crate) fn stop(self) -> String {
        self.process.signal("-TERM");
        self.wait()
    }

    /// Waits for the process to end, and returns all the charges that it has printed.
    pub(crate) fn wait(mut self) -> String {
        assert!(self.process.0.wait().unwrap().success());
        self.saved()
    }
}

/// A client for one process.
#[derive(Clone)]
pub(crate) struct Api {
    url: String,
    client: Client,
}

impl Api {
    pub(crate) fn request(&self, customer: &str, prompt: String) -> RequestBuilder {
        let customer = customer.replace('\0', "%00");
        self.client.post(format!("{}/{customer}/complete", self.url)).body(prompt)
    }

    pub(crate) async fn status(&self, customer: &str, prompt: String) -> StatusCode {
        self.request(customer, prompt).send().await.unwrap().status()
    }
}

/// Runs the program's `replay` command, and returns the charges that it prints again.
pub(crate) fn replay(database: &str, charges: &str) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, charges).unwrap();

    let output = program(database).arg("replay").stdin(file.reopen().unwrap()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn program(database: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_metered"));
    command.env("DATABASE_URL", database);
    command
}

/// Creates the chapter's tables, and returns the URL of their database. Reports the test as skipped
/// if `data` is not in PostgreSQL.
pub(crate) async fn create_tables(data: &Data) -> Option<String> {
    let Some(database) = data.postgres() else {
        testing::skip("run it with .ci/with-servers");
        return None;
    };
    connect(database).await.execute(include_str!("../../schema.sql")).await.unwrap();
    Some(database.to_owned())
}

/// Returns the number of days since 1970.
pub(crate) fn today() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs() / 86_400
}

pub(crate) async fn connect(database: &str) -> PgConnection {
    PgConnection::connect(database).await.unwrap()
}

/// Returns what the table `usage` holds.
pub(crate) async fn stored(database: &str) -> Totals {
    let select = sqlx::query_as("SELECT customer, tokens FROM usage");
    sum(select.fetch_all(&mut connect(database).await).await.unwrap())
}

pub(crate) fn sum(charges: impl IntoIterator<Item = (String, i64)>) -> Totals {
    let mut totals = Totals::new();
    for (customer, tokens) in charges {
        *totals.entry(customer).or_default() += tokens;
    }
    totals
}
