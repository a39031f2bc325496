//! The nodes of a test, their database, and users who send requests to them.

use std::sync::LazyLock;

use clap::Parser;
use common::accounts::{Accounts, Role};
use common::db::Sql;
use common::{Db, Objects};
use reqwest::{Client, RequestBuilder};
use serde_json::{Value, json};
use testing::{Data, Program, eventually, ok};

pub(crate) const FEED: &str = env!("CARGO_BIN_EXE_feed");
pub(crate) const IMAGE: &[u8] = include_bytes!("../../web/avatar.png");
pub(crate) const EMPTY: &[&str] = &["--no-demo", "--limit", "100000/s"];

/// An HTTP client that does not reuse connections. A pooled connection could be dead, because each
/// test has its own runtime, and because tests kill nodes.
pub(crate) static HTTP: LazyLock<Client> =
    LazyLock::new(|| Client::builder().pool_max_idle_per_host(0).no_proxy().build().unwrap());

pub(crate) struct Site {
    pub(crate) nodes: Vec<Program>,
    pub(crate) data: Data,
    pub(crate) objects: Objects,
    pub(crate) accounts: Accounts,
    pub(crate) db: Db,
}

impl Site {
    pub(crate) async fn start(options: &[&str]) -> Self {
        let data = Data::new().with_objects();
        Self::of(Program::start_nodes(FEED, &data, options), data).await
    }

    pub(crate) async fn of(nodes: Vec<Program>, data: Data) -> Self {
        let options = feed::Options::parse_from([&[FEED.to_owned()], data.options()].concat());
        let db = options.service.open_db("feed", &[]).await.unwrap();
        let accounts = Accounts::new(db.clone(), "feed").unwrap();
        let objects =
            Objects::open_unchecked(&options.objects.location(&options.service, "feed")).unwrap();
        Self { nodes, data, objects, accounts, db }
    }

    /// Signs in as a user, and creates the account if necessary. `ada` is an operator.
    pub(crate) async fn user(&self, name: &str) -> User {
        if self.accounts.role(name).await.unwrap().is_none() {
            let role = if name == "ada" { Role::Operator } else { Role::User };
            self.accounts.add(name, role, None).await.unwrap();
        }
        let account = self.accounts.without_proof(name).await.unwrap();
        User::new(&self.nodes, self.accounts.issue(&account, None).await.unwrap()).await
    }

    pub(crate) fn anonymous(&self) -> User {
        User {
            id: 0,
            token: String::new(),
            urls: self.nodes.iter().map(|node| node.url("")).collect(),
        }
    }

    /// Runs a statement, and returns its first column.
    pub(crate) async fn sql(&self, text: &str) -> Vec<i64> {
        // To prevent SQL injection, `Sql::new` accepts only a `'static` string. Tests have no
        // untrusted input, so leak the text to make it `'static`.
        self.db.all(Sql::new(text.to_owned().leak())).await.unwrap()
    }

    /// Waits until all jobs are done. After a crash, that includes waiting for the leases of
    /// interrupted jobs to expire.
    pub(crate) async fn settle(&self) {
        eventually("all jobs end", async || self.sql("select count(*) from jobs").await == [0])
            .await;
    }

    pub(crate) fn crash(&mut self) {
        self.nodes.iter_mut().for_each(Program::kill);
        self.nodes.iter_mut().for_each(Program::restart);
    }
}

/// A user of the API, who sends each request to a random node.
#[derive(Clone)]
pub(crate) struct User {
    pub(crate) id: i64,
    pub(crate) token: String,
    urls: Vec<String>,
}

impl User {
    pub(crate) async fn new(nodes: &[Program], token: String) -> Self {
        let user = Self { id: 0, token, urls: nodes.iter().map(|node| node.url("")).collect() };
        Self { id: id(&user.get("accounts/verify_credentials").await), ..user }
    }

    /// Builds a request. A path without a leading slash is relative to `/api/v1/`.
    pub(crate) fn request(&self, method: &str, path: &str) -> RequestBuilder {
        let node = fastrand::choice(&self.urls).unwrap();
        let api = if path.starts_with('/') { "" } else { "/api/v1/" };
        let request = HTTP.request(method.parse().unwrap(), format!("{node}{api}{path}"));
        if self.token.is_empty() { request } else { request.bearer_auth(&self.token) }
    }

    pub(crate) fn with_token(&self, token: &Value) -> Self {
        Self { token: token["access_token"].as_str().unwrap().to_owned(), ..self.clone() }
    }

    pub(crate) async fn get(&self, path: &str) -> Value {
        ok(self.request("GET", path)).await
    }

    pub(crate) fn draft(&self, fields: &Value) -> RequestBuilder {
        self.request("POST", "statuses").json(fields)
    }

    pub(crate) async fn post(&self, text: &str) -> i64 {
        id(&ok(self.draft(&json!({ "status": text }))).await)
    }

    pub(crate) async fn reply(&self, post: i64) -> i64 {
        id(&ok(self.draft(&json!({ "status": "reply", "in_reply_to_id": post }))).await)
    }

    pub(crate) async fn post_file(&self, file: &[u8]) -> Value {
        let upload = ok(self.upload(file)).await;
        ok(self.draft(&json!({ "media_ids": [upload["id"]] }))).await
    }

    pub(crate) fn upload(&self, file: &[u8]) -> RequestBuilder {
        let request = self.request("POST", "/api/v2/media").header("content-type", FORM);
        request.body([FILE_HEAD.as_bytes(), file, b"\r\n--cut--\r\n"].concat())
    }

    pub(crate) async fn react(&self, post: i64, action: &str) -> Value {
        ok(self.request("POST", &format!("statuses/{post}/{action}"))).await
    }

    pub(crate) async fn delete(&self, post: i64) {
        ok(self.request("DELETE", &format!("statuses/{post}"))).await;
    }

    pub(crate) async fn follow(&self, other: &Self) {
        ok(self.request("POST", &format!("accounts/{}/follow", other.id))).await;
    }

    /// Changes settings on all nodes.
    pub(crate) async fn set(&self, settings: Value) {
        for url in &self.urls {
            ok(HTTP.patch(format!("{url}/settings")).bearer_auth(&self.token).json(&settings))
                .await;
        }
    }

    /// Returns the post ids of the whole feed, which it reads in small pages by following the
    /// `Link` header.
    pub(crate) async fn feed(&self) -> Vec<i64> {
        ids(&self.all_pages("timelines/home?limit=7").await.into())
    }

    pub(crate) async fn all_pages(&self, path: &str) -> Vec<Value> {
        let mut all = Vec::new();
        let mut request = self.request("GET", path);
        loop {
            let response = request.send().await.unwrap().error_for_status().unwrap();
            let Some(links) = response.headers().get("link") else { return all };
            let next = links.to_str().unwrap().split(['<', '>']).nth(1).unwrap();
            request = HTTP.get(next).bearer_auth(&self.token);
            all.extend(response.json::<Vec<Value>>().await.unwrap());
        }
    }
}

pub(crate) const FORM: &str = "multipart/form-data; boundary=cut";

/// The multipart header of a file, which declares it as a PNG image whatever its content is.
pub(crate) const FILE_HEAD: &str = "--cut\r\ncontent-disposition: form-data; name=\"file\"; \
                                    filename=\"a.png\"\r\ncontent-type: image/png\r\n\r\n";

pub(crate) fn id(entity: &Value) -> i64 {
    entity["id"].as_str().unwrap().parse().unwrap()
}

pub(crate) fn ids(entities: &Value) -> Vec<i64> {
    entities.as_array().unwrap().iter().map(id).collect()
}
