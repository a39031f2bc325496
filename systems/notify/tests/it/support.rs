//! Starts the nodes of a test, and talks to them in round-robin order.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use common::db::{Db, sql};
use futures_util::{StreamExt, stream};
use reqwest::{Client, RequestBuilder};
use serde_json::{Value, json};
use testing::{Data, Program, answer, eventually, is_long};

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_notify");
pub(crate) const SECRET: &str = "whsec_YSBzZWNyZXQgZm9yIHRoZSB0ZXN0cyBvbmx5";

/// Options for the top of a providers file. They make notify retry a message quickly, and up to
/// 1,000 times.
pub(crate) const PATIENT: &str = "backoff = '200ms'\nattempts = 1000\n";

pub(crate) struct System {
    pub(crate) nodes: Vec<Program>,
    pub(crate) data: Data,
    /// The default recipient of the test's messages.
    pub(crate) user: String,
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

    pub(crate) async fn start_one(data: Data, providers: &str, options: &[&str]) -> Self {
        let start =
            |data: &Data, options: &[&str]| Some(vec![Program::start(PROGRAM, data, options)]);
        Self::start_with(data, providers, options, start).await.unwrap()
    }

    pub(crate) async fn start_with(
        data: Data,
        providers: &str,
        options: &[&str],
        start: impl FnOnce(&Data, &[&str]) -> Option<Vec<Program>>,
    ) -> Option<Self> {
        let files = Data::local();
        let file = files.directory().join("providers.toml");
        std::fs::write(&file, providers).unwrap();
        let common = ["--demo-password", "secret", "--providers", file.to_str().unwrap()];
        let nodes = start(&data, &[&common, options].concat())?;

        let client = client();
        let token = client.post(nodes[0].url("/account/tokens")).basic_auth("ada", Some("secret"));
        let operator_token = answer(token).await.1["token"].as_str().unwrap().to_owned();

        let system = Self {
            nodes,
            data,
            user: "cy".to_owned(),
            operator_token,
            client,
            turn: 0.into(),
            _files: files,
        };

        system.add_user(&system.user).await;
        Some(system)
    }

    pub(crate) async fn add_user(&self, name: &str) {
        self.add_account(name, "user").await;
        let addresses = json!({ "email": "cy@example.com", "phone": "+15550100" });
        self.ok(&format!("PUT /people/{name}/addresses"), addresses).await;
    }

    pub(crate) async fn add_users(&self, count: usize) -> Vec<String> {
        let names: Vec<_> = (0..count).map(|number| format!("user{number}")).collect();
        stream::iter(&names).for_each_concurrent(8, |name| self.add_user(name)).await;
        names
    }

    /// Creates an account, and returns its token.
    pub(crate) async fn add_account(&self, name: &str, role: &str) -> String {
        let new = self.ok("POST /accounts", json!({ "name": name, "role": role })).await;
        new["token"].as_str().unwrap().to_owned()
    }

    /// Creates a request without a token, from a line such as `GET /people/NAME`. `NAME` is
    /// replaced with `self.user`.
    pub(crate) fn anonymous(&self, line: &str) -> RequestBuilder {
        let (method, path) = line.split_once(' ').unwrap();
        let node = &self.nodes[self.turn.fetch_add(1, Relaxed) % self.nodes.len()];
        self.client.request(method.parse().unwrap(), node.url(&path.replace("NAME", &self.user)))
    }

    pub(crate) fn request(&self, line: &str) -> RequestBuilder {
        self.anonymous(line).bearer_auth(&self.operator_token)
    }

    /// Sends a request, and asserts that it succeeds. Like a real sender, it retries if the node
    /// sheds load, which can happen on a busy machine.
    pub(crate) async fn ok(&self, line: &str, body: Value) -> Value {
        for _ in 0..20 {
            match answer(self.request(line).json(&body)).await {
                (200..300, answer) => return answer,
                (429, _) => {}
                (503, problem) if problem["type"] == "urn:voussoir:overloaded" => {}
                (status, problem) => panic!("{line}: {status} {problem}"),
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        panic!("{line} is refused again and again");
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

    /// Returns an event of the type `shipped`, which goes to all four channels.
    pub(crate) fn shipped(&self, order: usize) -> Value {
        json!({ "type": "shipped", "person": self.user, "data": { "order": order } })
    }

    /// Sends one event for each of `numbers`, on one channel only. For the number 7, the message's
    /// text is `<7>`.
    pub(crate) async fn send(&self, channel: &str, priority: u8, numbers: Range<usize>) {
        self.send_to(std::slice::from_ref(&self.user), channel, priority, numbers).await;
    }

    /// Like `send`, but distributes the events over `users` in round-robin order.
    pub(crate) async fn send_to(
        &self,
        users: &[String],
        channel: &str,
        priority: u8,
        numbers: Range<usize>,
    ) {
        let template = json!({ channel: { "text": "<{{ n }}>" } });
        self.ok(&format!("PUT /templates/{channel}"), template).await;

        let send = async |n: usize| {
            let user = &users[n % users.len()];
            let event =
                json!({ "type": channel, "user": user, "priority": priority, "data": { "n": n } });
            self.ok("POST /events", event).await;
        };
        stream::iter(numbers).for_each_concurrent(32, send).await;
    }

    /// Returns the sum of the series whose names start with `prefix`, over all nodes. Each value is
    /// rounded down.
    pub(crate) async fn metric(&self, prefix: &str) -> usize {
        self.sum_of_series(|series| series.starts_with(prefix)).await
    }

    /// Returns how many calls to providers have had this `outcome`, according to `/metrics`.
    pub(crate) async fn calls(&self, outcome: &str) -> usize {
        let label = format!("outcome=\"{outcome}\"");
        self.sum_of_series(|it| {
            it.starts_with("notify_provider_calls_total") && it.contains(&label)
        })
        .await
    }

    async fn sum_of_series(&self, is_wanted: impl Fn(&str) -> bool) -> usize {
        let mut sum = 0;
        for node in &self.nodes {
            let text =
                self.client.get(node.url("/metrics")).send().await.unwrap().text().await.unwrap();
            let values = text
                .lines()
                .filter(|line| is_wanted(line))
                .filter_map(|line| line.rsplit(' ').next());
            sum += values
                .map(|value| value.split('.').next().unwrap().parse::<usize>().unwrap())
                .sum::<usize>();
        }
        sum
    }

    /// Waits until exactly `count` of the newest 100 deliveries to `self.user` are in this state.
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

    pub(crate) async fn db(&self) -> Db {
        Db::open(&self.data.store("notify"), &[]).await.unwrap()
    }

    /// Waits until no job other than dead letters is left, so that nothing more can arrive.
    pub(crate) async fn settle(&self) {
        let db = self.db().await;
        let has_jobs = || db.one::<bool>(sql!("select exists(select 1 from jobs where dead = 0)"));
        eventually("all jobs end", async || !has_jobs().await.unwrap()).await;
    }

    /// Expires the leases of started jobs right away, so that a test need not wait for them after a
    /// crash. If `VOUSSOIR_LONG` is set, leaves them to expire by themselves instead. Returns the
    /// payloads of the jobs that have been started.
    pub(crate) async fn end_leases(db: &Db) -> Vec<String> {
        let select = sql!("select payload from jobs where attempts > 0");
        let mut begun: Vec<String> = db.all(select).await.unwrap();
        if is_long() {
            return begun;
        }

        // Skip locked rows. Waiting for them could deadlock with a running node, which locks its
        // batches in a different order.
        let update = sql!(
            "update jobs set due = 0
             where id in array(select id from jobs where attempts > 0 for update skip locked)
             returning payload"
        );
        let ended: Vec<String> = db.all(update).await.unwrap();
        begun.extend(ended);
        begun
    }

    pub(crate) fn crash(&mut self) {
        self.nodes.iter_mut().for_each(Program::kill);
        self.nodes.iter_mut().for_each(Program::restart);
        self.client = client();
    }
}

/// Returns an HTTP client that does not reuse connections, unless `VOUSSOIR_LONG` is set. On a busy
/// machine, a request could otherwise pick a connection that the node has just closed.
fn client() -> Client {
    let idle = if is_long() { usize::MAX } else { 0 };
    Client::builder().pool_max_idle_per_host(idle).build().unwrap()
}
