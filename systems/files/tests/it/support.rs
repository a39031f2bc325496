//! Test helpers that start nodes, and send requests to them as a user's device.

use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use clap::Parser;
use common::db::sql;
use common::{Db, Objects};
use futures_util::TryStreamExt;
use reqwest::{Client, RequestBuilder};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use testing::{Data, Program, ok, status};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

pub(crate) const FILES: &str = env!("CARGO_BIN_EXE_files");
pub(crate) const OPTIONS: [&str; 2] = ["--demo-password", "secret"];

/// Makes each node collect garbage ten times per second. The interval follows `--keep-purged`, but
/// is at least 100 ms.
pub(crate) const GC_OFTEN: [&str; 2] = ["--keep-purged", "0s"];

/// A running system under test. It has one node with SQLite and a local directory by default, or
/// two nodes if the environment provides PostgreSQL.
pub(crate) struct Site {
    pub(crate) data: Data,
    pub(crate) nodes: Vec<Program>,
}

impl Site {
    pub(crate) fn start(options: &[&str]) -> Self {
        let data = Data::new().with_objects();
        let nodes = Program::start_nodes(FILES, &data, &[&OPTIONS, options].concat());
        Self { data, nodes }
    }

    pub(crate) async fn device(&self, name: &str) -> Device {
        Device::of(&self.nodes, name).await
    }
}

pub(crate) fn start(data: &Data, options: &[&str]) -> Program {
    Program::start(FILES, data, &[&OPTIONS, options].concat())
}

/// Runs the program to completion, such as for `--verify`.
pub(crate) fn run(data: &Data, options: &[&str]) -> Output {
    Command::new(FILES).args(data.options()).args(options).output().unwrap()
}

pub(crate) fn objects(data: &Data) -> Objects {
    let options = files::Options::parse_from([&["files".to_owned()], data.options()].concat());
    Objects::open_unchecked(&options.objects.location(&options.service, "files")).unwrap()
}

pub(crate) async fn object_names(data: &Data) -> Vec<String> {
    objects(data).list("").map_ok(|object| object.name).try_collect().await.unwrap()
}

pub(crate) async fn database(data: &Data) -> Db {
    Db::open(&data.store("files"), &[]).await.unwrap()
}

/// Removes what the third step of the schema adds, so that the next start runs that step again.
pub(crate) async fn undo_third_step(data: &Data) {
    let db = database(data).await;
    for statement in [
        "alter table versions drop column ended",
        "alter table shares drop column since",
        "update schemas set version = 2 where name = 'files'",
    ] {
        db.execute(sql!(statement)).await.unwrap();
    }
}

/// Makes all unfinished uploads expire now. We cannot just use a short `--keep-uploads`, because
/// uploads that are merely slow would expire, too.
pub(crate) async fn expire_uploads(data: &Data) {
    let db = database(data).await;
    let mut tx = db.begin().await.unwrap();
    // Lock the owners' rows first, as the nodes' own writes do.
    let statements = [
        sql!("update owners set seq = seq"),
        sql!("update holds set expires = 0"),
        sql!("update loose_objects set delete_after = 0"),
    ];
    for statement in statements {
        tx.execute(statement).await.unwrap();
    }
    tx.commit().await.unwrap();
}

/// Repeats a word until the text is too large to be stored inline in the database, so that it
/// becomes an object.
pub(crate) fn large(word: &str) -> String {
    word.repeat(20_000 / word.len())
}

/// Creates a subdirectory in the temporary directory of `data`, so that it is deleted together with
/// `data`.
pub(crate) fn subdirectory(data: &Data, name: &str) -> PathBuf {
    let directory = data.directory().join(name);
    std::fs::create_dir_all(&directory).unwrap();
    directory
}

pub(crate) fn random(seed: u64, size: usize) -> Vec<u8> {
    let mut bytes = vec![0; size];
    fastrand::Rng::with_seed(seed).fill(&mut bytes);
    bytes
}

pub(crate) fn hash(bytes: impl AsRef<[u8]>) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// Returns an HTTP client that does not reuse connections, because tests restart nodes.
pub(crate) fn http() -> Client {
    Client::builder().tls_certs_only([]).pool_max_idle_per_host(0).build().unwrap()
}

pub(crate) async fn bytes(request: RequestBuilder) -> Vec<u8> {
    let response = request.send().await.unwrap();
    assert!(response.status().is_success(), "{}: {:?}", response.status(), response.text().await);
    response.bytes().await.unwrap().into()
}

pub(crate) async fn text(request: RequestBuilder) -> String {
    String::from_utf8(bytes(request).await).unwrap()
}

/// Returns one field of each object in a list.
pub(crate) fn each<'v>(list: &'v Value, field: &str) -> Vec<&'v str> {
    list.as_array().unwrap().iter().map(|item| item[field].as_str().unwrap()).collect()
}

/// Reads the status of a response from a connection.
pub(crate) async fn read_status(connection: &mut TcpStream) -> u16 {
    let mut lines = BufReader::with_capacity(1, connection).lines();
    let first = lines.next_line().await.unwrap().unwrap();
    while !lines.next_line().await.unwrap().unwrap().is_empty() {}
    first[9..12].parse().unwrap()
}

/// One of a user's devices, which sends its requests to the nodes in round-robin order.
#[derive(Clone)]
pub(crate) struct Device {
    pub(crate) token: String,
    urls: Vec<String>,
    requests: Arc<AtomicUsize>,
}

impl Device {
    pub(crate) async fn of(nodes: &[Program], name: &str) -> Self {
        let request = http().post(nodes[0].url("/account/tokens")).basic_auth(name, Some("secret"));
        let token = ok(request).await["token"].as_str().unwrap().to_owned();
        Self {
            token,
            urls: nodes.iter().map(|node| node.url("")).collect(),
            requests: Arc::default(),
        }
    }

    fn next_url(&self) -> &str {
        &self.urls[self.requests.fetch_add(1, Ordering::Relaxed) % self.urls.len()]
    }

    /// Begins a request such as `GET /folders`, without the token.
    pub(crate) fn anonymous(&self, line: &str) -> RequestBuilder {
        let (method, path) = line.split_once(' ').unwrap();
        http().request(method.parse().unwrap(), format!("{}{path}", self.next_url()))
    }

    pub(crate) fn request(&self, line: &str) -> RequestBuilder {
        self.anonymous(line).bearer_auth(&self.token)
    }

    /// Sends the request line and headers verbatim. reqwest would remove `..` from the path.
    pub(crate) async fn raw(&self, line: &str, headers: &str) -> TcpStream {
        self.send(&self.head(line, headers)).await
    }

    pub(crate) fn head(&self, line: &str, headers: &str) -> String {
        let token = &self.token;
        format!("{line} HTTP/1.1\r\nhost: files\r\nauthorization: Bearer {token}\r\n{headers}\r\n")
    }

    pub(crate) async fn send(&self, text: &str) -> TcpStream {
        let mut connection = TcpStream::connect(&self.next_url()["http://".len()..]).await.unwrap();
        connection.write_all(text.as_bytes()).await.unwrap();
        connection
    }

    /// Sends the headers of an upload, and waits until the server asks for its body.
    pub(crate) async fn begin_put(&self, path: &str, headers: &str) -> TcpStream {
        let headers = format!("expect: 100-continue\r\n{headers}");
        let mut connection = self.raw(&format!("PUT /dav{path}"), &headers).await;
        assert_eq!(read_status(&mut connection).await, 100);
        connection
    }

    pub(crate) async fn ok(&self, line: &str) -> String {
        text(self.request(line)).await
    }

    pub(crate) async fn json(&self, line: &str) -> Value {
        ok(self.request(line)).await
    }

    pub(crate) async fn status(&self, line: &str) -> u16 {
        status(self.request(line)).await
    }

    /// Uploads with WebDAV, and returns the `ETag` without its quotes.
    pub(crate) async fn put(&self, path: &str, content: impl Into<Vec<u8>>) -> String {
        let response =
            self.request(&format!("PUT /dav{path}")).body(content.into()).send().await.unwrap();
        assert!(response.status().is_success(), "{:?}", response.text().await);
        response.headers()["etag"].to_str().unwrap().replace('"', "")
    }

    pub(crate) async fn get(&self, path: &str) -> Vec<u8> {
        bytes(self.request(&format!("GET /dav{path}"))).await
    }

    pub(crate) fn chunk(&self, content: impl AsRef<[u8]>) -> RequestBuilder {
        self.request(&format!("PUT /chunks/{}", hash(&content))).body(content.as_ref().to_vec())
    }

    pub(crate) fn list_of(
        &self,
        path: &str,
        chunks: &[String],
        base: Option<&str>,
    ) -> RequestBuilder {
        self.request(&format!("PUT /files{path}")).json(&json!({ "chunks": chunks, "base": base }))
    }

    /// Uploads a file as the web page does: first its content as a chunk, and then its list of
    /// chunks. Returns the file's new entry.
    pub(crate) async fn save(&self, path: &str, content: &str, base: Option<&str>) -> Value {
        bytes(self.chunk(content)).await;
        ok(self.list_of(path, &[hash(content)], base)).await
    }

    pub(crate) async fn missing(&self, hashes: &[String]) -> Vec<String> {
        serde_json::from_value(ok(self.request("POST /missing").json(hashes)).await).unwrap()
    }

    pub(crate) async fn paths(&self, folder: &str) -> Vec<String> {
        let listing = self.json(&format!("GET /folders{folder}")).await;
        each(&listing["entries"], "path").into_iter().map(String::from).collect()
    }

    pub(crate) async fn used(&self) -> u64 {
        self.json("GET /folders").await["used"].as_u64().unwrap()
    }

    /// Returns the number of round trips to the database so far. Use it with a single node.
    pub(crate) async fn round_trips(&self) -> u64 {
        let metrics = self.ok("GET /metrics").await;
        let line = metrics.lines().find(|line| line.starts_with("db_round_trips_total")).unwrap();
        line.rsplit(' ').next().unwrap().parse().unwrap()
    }

    /// Returns the part of the quota that unfinished uploads use.
    pub(crate) async fn unfinished(&self) -> u64 {
        self.json("GET /uploads").await["used"].as_u64().unwrap()
    }

    /// Sends `COPY` or `MOVE`, and returns the status.
    pub(crate) async fn transfer(&self, method: &str, from: &str, to: &str) -> u16 {
        let request = self.request(&format!("{method} /dav{from}"));
        status(request.header("destination", format!("/dav{to}"))).await
    }

    /// Locks a path, and returns the token with its angle brackets.
    pub(crate) async fn lock(&self, path: &str, depth: &str) -> String {
        let request = self.request(&format!("LOCK /dav{path}")).header("depth", depth);
        let response = request.body(crate::webdav::LOCK).send().await.unwrap();
        response.headers()["lock-token"].to_str().unwrap().to_owned()
    }

    pub(crate) async fn cursor(&self) -> String {
        self.json("GET /changes").await["cursor"].as_str().unwrap().to_owned()
    }

    pub(crate) async fn share(&self, path: &str) -> String {
        self.json(&format!("PUT /shares{path}")).await["url"].as_str().unwrap().to_owned()
    }

    /// Deletes a file or folder, and returns the number of the deletion's record.
    pub(crate) async fn delete(&self, path: &str) -> Value {
        self.ok(&format!("DELETE /files{path}")).await;
        self.json("GET /versions").await[0]["version"].clone()
    }

    /// Returns all versions that `GET /versions` lists for this user, newest first.
    pub(crate) async fn history(&self) -> Vec<Value> {
        let mut all: Vec<Value> = Vec::new();
        loop {
            let before = all.last().map_or(i64::MAX, |last| last["version"].as_i64().unwrap());
            let page = self.json(&format!("GET /versions?before={before}")).await;
            let page = page.as_array().unwrap();
            all.extend_from_slice(page);
            if page.len() < 100 {
                return all;
            }
        }
    }

    /// Returns the path and the content of each version of each file, newest first.
    pub(crate) async fn all_versions(&self) -> Vec<(String, Vec<u8>)> {
        let mut all = Vec::new();
        for file in self.history().await.iter().filter(|version| version["kind"] == "file") {
            let path = file["path"].as_str().unwrap().to_owned();
            let request = self.request(&format!("GET /files{path}?version={}", file["version"]));
            all.push((path, bytes(request).await));
        }
        all
    }
}
