//! Tests of the program `suggest`, as clients see it.

mod answers;
mod clients;
mod clocks;
mod faults;
mod moderation;
mod privacy;
mod scale;

use reqwest::{Client, RequestBuilder};
use serde_json::{Value, json};
use testing::{Data, Program, status};

/// The key of all nodes.
const KEY: &str = "a key for all tests";

const PROGRAM: &str = env!("CARGO_BIN_EXE_suggest");

/// Nodes believe the header `X-Forwarded-For`, so that a test can be many people.
const OPTIONS: [&str; 4] = ["--api-key", KEY, "--trust", "127.0.0.0/8"];

fn start(data: &Data, options: &[&str]) -> Program {
    Program::start(PROGRAM, data, &[&OPTIONS, options].concat())
}

/// Prepares a search from the address with this number. By default, the cookie has the same number.
fn search(client: &Client, url: &str, person: usize, mut search: Value) -> RequestBuilder {
    search.as_object_mut().unwrap().entry("person").or_insert(format!("cookie{person}").into());
    client.post(url).json(&search).header("x-forwarded-for", format!("10.0.0.{person}"))
}

/// Lets several people search for a phrase.
async fn people_search(node: &Program, people: std::ops::Range<usize>, phrase: &str) {
    let client = Client::new();
    for person in people {
        let search = search(&client, &node.url("/search"), person, json!({ "q": phrase }));
        assert_eq!(status(search).await, 204);
    }
}

/// Returns the suggestions for what somebody has typed.
async fn suggest(node: &Program, typed: &str) -> Vec<String> {
    let request = Client::new().get(node.url("/suggest")).query(&[("q", typed)]);
    let answer: Value = request.send().await.unwrap().json().await.unwrap();
    assert_eq!(answer[0], typed);
    serde_json::from_value(answer[1].clone()).unwrap()
}

/// Sends a command, and returns the status.
async fn command(node: &Program, path: &str, phrase: &str) -> u16 {
    status(Client::new().post(node.url(path)).bearer_auth(KEY).body(phrase.to_owned())).await
}

/// Returns the number of stored searches.
async fn searches(data: &Data) -> i64 {
    let store = common::Store::open(&data.store("suggest"), &[]).await.unwrap();
    sqlx::query_scalar("select count(*) from searches").fetch_one(store.pool()).await.unwrap()
}

/// Returns whether a text is in the files of SQLite, or in the rows of PostgreSQL.
fn files_contain(data: &Data, text: &str) -> bool {
    if let Some(url) = data.postgres() {
        return testing::program("pg_dump", &[url]).unwrap().contains(text);
    }
    std::fs::read_dir(data.folder()).unwrap().any(|file| {
        String::from_utf8_lossy(&std::fs::read(file.unwrap().path()).unwrap()).contains(text)
    })
}
