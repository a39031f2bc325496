//! Nodes, people, and their requests.

use std::ops::Range;

use reqwest::{Client, RequestBuilder};
use serde_json::json;
use testing::{Data, Program, ok};

pub(crate) const CHAT: &str = env!("CARGO_BIN_EXE_chat");
pub(crate) const OPTIONS: [&str; 4] = ["--demo-password", "secret", "--limit", "unlimited"];

pub(crate) fn start(data: &Data, options: &[&str]) -> Program {
    Program::start(CHAT, data, &[&OPTIONS, options].concat())
}

/// Keeps no connection, because nodes restart.
pub(crate) fn http() -> Client {
    Client::builder().tls_certs_only([]).pool_max_idle_per_host(0).build().unwrap()
}

#[derive(Clone, Debug)]
pub(crate) struct Person {
    pub(crate) name: String,
    pub(crate) token: String,
}

impl Person {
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

    /// Returns the last message of a conversation that counts as delivered to this person.
    pub(crate) async fn delivered(&self, node: &Program, id: &str) -> i64 {
        let members = ok(self.request(node, &format!("GET /conversations/{id}/members"))).await;
        members[&self.name]["delivered"].as_i64().unwrap()
    }
}

/// Adds people with the names `p0`, `p1`, and so on.
pub(crate) async fn people(node: &Program, numbers: Range<usize>) -> Vec<Person> {
    let (operator, mut people) = (Person::operator(node).await, Vec::new());
    for name in numbers.map(|number| format!("p{number}")) {
        let request = operator.request(node, "POST /accounts").json(&json!({ "name": name }));
        people.push(Person::new(name, request).await);
    }
    people
}

/// Creates a group that belongs to its first member, and returns its id.
pub(crate) async fn group(node: &Program, members: &[Person]) -> String {
    let names: Vec<_> = members.iter().map(|person| &person.name).collect();
    let request = members[0].request(node, "POST /conversations");
    let group = ok(request.json(&json!({ "title": "Group", "members": names }))).await;
    group["id"].as_str().unwrap().to_owned()
}

pub(crate) async fn new_group<const N: usize>(node: &Program) -> (String, [Person; N]) {
    let members = people(node, 0..N).await;
    (group(node, &members).await, members.try_into().unwrap())
}
