//! Helpers for starting nodes, creating users, and sending requests as those users.

use std::ops::Range;

use common::db::{self, Db, sql};
use reqwest::{Client, RequestBuilder};
use serde_json::json;
use testing::{Data, Program, ok};

pub(crate) const CHAT: &str = env!("CARGO_BIN_EXE_chat");
pub(crate) const OPTIONS: [&str; 4] = ["--demo-password", "secret", "--limit", "unlimited"];

pub(crate) fn start(data: &Data, options: &[&str]) -> Program {
    Program::start(CHAT, data, &[&OPTIONS, options].concat())
}

/// Starts two nodes if the test has a Redis server through which they can communicate, and
/// otherwise one node.
pub(crate) fn start_cluster(data: &Data) -> Vec<Program> {
    let has_redis = data.options().iter().any(|option| option == "--redis");
    (0..=usize::from(has_redis)).map(|_| start(data, &[])).collect()
}

/// Opens the database of the nodes.
pub(crate) async fn database(data: &Data) -> Db {
    Db::open(&data.store("chat"), &[]).await.unwrap()
}

/// Returns a seeded random number generator. Set `VOUSSOIR_SEED` to run other cases.
pub(crate) fn random() -> fastrand::Rng {
    let seed = testing::seed();
    println!("seed {seed}");
    fastrand::Rng::with_seed(seed)
}

pub(crate) async fn metrics(node: &Program) -> String {
    http().get(node.url("/metrics")).send().await.unwrap().text().await.unwrap()
}

/// Returns an HTTP client that does not reuse connections, because tests restart nodes.
pub(crate) fn http() -> Client {
    Client::builder().tls_certs_only([]).pool_max_idle_per_host(0).build().unwrap()
}

#[derive(Clone, Debug)]
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) token: String,
}

impl User {
    pub(crate) async fn operator(node: &Program) -> Self {
        let request = http().post(node.url("/account/tokens")).basic_auth("ada", Some("secret"));
        Self::new("ada".to_owned(), request).await
    }

    async fn new(name: String, request: RequestBuilder) -> Self {
        Self { name, token: ok(request).await["token"].as_str().unwrap().to_owned() }
    }

    /// Begins a request such as `GET /conversations`.
    pub(crate) fn request(&self, node: &Program, line: &str) -> RequestBuilder {
        let (method, path) = line.split_once(' ').unwrap();
        http().request(method.parse().unwrap(), node.url(path)).bearer_auth(&self.token)
    }

    pub(crate) fn upload(
        &self,
        node: &Program,
        id: &str,
        kind: &str,
        body: &[u8],
    ) -> RequestBuilder {
        let request = self.request(node, &format!("POST /conversations/{id}/attachments"));
        request.header("content-type", kind).body(body.to_vec())
    }

    /// Returns the sequence number up to which the messages of conversation `id` count as delivered
    /// to this user.
    pub(crate) async fn delivered(&self, node: &Program, id: &str) -> i64 {
        let members = ok(self.request(node, &format!("GET /conversations/{id}/members"))).await;
        members[&self.name]["delivered"].as_i64().unwrap()
    }
}

/// Adds users with the names `p0`, `p1`, and so on.
pub(crate) async fn users(node: &Program, numbers: Range<usize>) -> Vec<User> {
    let operator = User::operator(node).await;
    let mut users = Vec::new();
    for name in numbers.map(|number| format!("p{number}")) {
        let request = operator.request(node, "POST /accounts").json(&json!({ "name": name }));
        users.push(User::new(name, request).await);
    }
    users
}

/// Adds `count` accounts that never sign in, using a single SQL statement. Returns their names.
pub(crate) async fn offline_users(data: &Data, count: usize) -> Vec<String> {
    let names: Vec<_> = (0..count).map(|number| format!("offline{number}")).collect();
    let rows = db::rows(names.iter().map(|name| (name, "user")));
    let insert = sql!("insert into accounts(name, role) values :rows", rows);
    database(data).await.execute(insert).await.unwrap();
    names
}

/// Creates a group whose owner is `members[0]`, and returns the group's id.
pub(crate) async fn group(node: &Program, members: &[User]) -> String {
    let names: Vec<_> = members.iter().map(|user| &user.name).collect();
    group_of(node, &members[0], &names).await
}

pub(crate) async fn group_of(
    node: &Program,
    owner: &User,
    names: &[impl serde::Serialize],
) -> String {
    let request = owner.request(node, "POST /conversations");
    let group = ok(request.json(&json!({ "title": "Group", "members": names }))).await;
    group["id"].as_str().unwrap().to_owned()
}

pub(crate) async fn new_group<const N: usize>(node: &Program) -> (String, [User; N]) {
    let members = users(node, 0..N).await;
    (group(node, &members).await, members.try_into().unwrap())
}
