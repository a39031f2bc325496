//! Starts the nodes of a test, and talks to them in turn.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use common::accounts::random_token;
use futures_util::{StreamExt, stream};
use reqwest::{Client, RequestBuilder};
use serde_json::{Value, json};
use sqlx::AnyPool;
use testing::{Data, Program, answer, eventually, ok};

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_notify");
pub(crate) const SECRET: &str = "whsec_YSBzZWNyZXQgZm9yIHRoZSB0ZXN0cyBvbmx5";

/// The start of a file of providers, for messages that keep trying.
pub(crate) const PATIENT: &str = "backoff = '200ms'\nattempts = 1000\n";

pub(crate) struct System {
    pub(crate) nodes: Vec<Program>,
    pub(crate) data: Data,
    /// The recipient. The name is random, because all tests share one Redis.
    pub(crate) person: String,
    pub(crate) operator_token: String,
    client: Client,
    turn: AtomicUsize,
    _files: Data,
}

impl System {
    pub(crate) async fn start(providers: &str, options: &[&str]) -> Self {
        let start =
            |data: &Data, options: &[&str]| Some(Program::start_nodes(PROGRAM, data, options));
        Self::start_with(Data::new(), providers, options, start).await.unwrap()
    }

    pub(crate) async fn start_with(
        data: Data,
        providers: &str,
        options: &[&str],
        start: impl FnOnce(&Data, &[&str]) -> Option<Vec<Program>>,
    ) -> Option<Self> {
        let files = Data::local();
        let file = files.folder().join("providers.toml");
        std::fs::write(&file, providers).unwrap();
        let common = ["--demo-password", "secret", "--providers", file.to_str().unwrap()];
        let (nodes, client) = (start(&data, &[&common, options].concat())?, Client::new());
        let token = client.post(nodes[0].url("/account/tokens")).basic_auth("ada", Some("secret"));
        let operator_token = answer(token).await.1["token"].as_str().unwrap().to_owned();
        let system = Self {
            nodes,
            data,
            person: random_token(),
            operator_token,
            client,
            turn: 0.into(),
            _files: files,
        };
        system.add_person(&system.person).await;
        Some(system)
    }

    pub(crate) async fn add_person(&self, name: &str) {
        self.add_account(name, "person").await;
        let addresses = json!({ "email": "cy@example.com", "phone": "+15550100" });
        self.ok(&format!("PUT /people/{name}/addresses"), addresses).await;
    }

    /// Returns the token of the new account.
    pub(crate) async fn add_account(&self, name: &str, role: &str) -> String {
        let new = self.ok("POST /accounts", json!({ "name": name, "role": role })).await;
        new["token"].as_str().unwrap().to_owned()
    }

    /// Creates a request such as `GET /people/NAME`, in which `NAME` stands for the recipient.
    pub(crate) fn anonymous(&self, line: &str) -> RequestBuilder {
        let (method, path) = line.split_once(' ').unwrap();
        let node = &self.nodes[self.turn.fetch_add(1, Relaxed) % self.nodes.len()];
        self.client.request(method.parse().unwrap(), node.url(&path.replace("NAME", &self.person)))
    }

    pub(crate) fn request(&self, line: &str) -> RequestBuilder {
        self.anonymous(line).bearer_auth(&self.operator_token)
    }

    pub(crate) async fn ok(&self, line: &str, body: Value) -> Value {
        ok(self.request(line).json(&body)).await
    }

    pub(crate) async fn list(&self, line: &str) -> Vec<Value> {
        self.request(line).send().await.unwrap().json().await.unwrap()
    }

    pub(crate) async fn set(&self, setting: &str, value: Value) {
        self.ok(&format!("PUT /people/NAME/{setting}"), value).await;
    }

    pub(crate) async fn prefer(&self, kind: &str, channel: &str, mode: &str) {
        self.set("preferences", json!({ "type": kind, "channel": channel, "mode": mode })).await;
    }

    /// Returns an event of the type `shipped`, which takes all four channels.
    pub(crate) fn shipped(&self, order: usize) -> Value {
        json!({ "type": "shipped", "person": self.person, "data": { "order": order } })
    }

    /// Sends events that take one channel. Their texts are `<NUMBER>`.
    pub(crate) async fn send(&self, channel: &str, priority: u8, numbers: std::ops::Range<usize>) {
        self.ok(&format!("PUT /templates/{channel}"), json!({ channel: { "text": "<{{ n }}>" } }))
            .await;
        let send = async |n| {
            let event = json!({ "type": channel, "person": self.person, "priority": priority, "data": { "n": n } });
            self.ok("POST /events", event).await;
        };
        stream::iter(numbers).for_each_concurrent(32, send).await;
    }

    /// Waits until exactly `count` of the newest 100 deliveries have a state.
    pub(crate) async fn wait_for(&self, count: usize, state: &str) {
        eventually(&format!("{count} are {state}"), async || {
            let deliveries = self.list("GET /people/NAME/deliveries").await;
            deliveries.iter().filter(|delivery| delivery["state"] == state).count() == count
        })
        .await;
    }

    pub(crate) async fn inbox(&self, since: &str) -> Vec<Value> {
        let response = self.request(&format!("GET /NAME/json?poll=1&since={since}")).send().await;
        let lines = response.unwrap().error_for_status().unwrap().text().await.unwrap();
        lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    pub(crate) async fn database(&self) -> AnyPool {
        sqlx::any::install_default_drivers();
        AnyPool::connect(&self.data.store("notify")).await.unwrap()
    }

    /// Waits until no job is left, so that nothing more can arrive.
    pub(crate) async fn settle(&self) {
        let database = self.database().await;
        let job = || sqlx::query("select id from jobs where dead = 0 limit 1");
        eventually("all jobs end", async || {
            job().fetch_optional(&database).await.unwrap().is_none()
        })
        .await;
    }

    pub(crate) fn crash(&mut self) {
        self.nodes.iter_mut().for_each(Program::kill);
        self.nodes.iter_mut().for_each(Program::restart);
        self.client = Client::new();
    }
}
