//! Kills the shop's process during payments, and then retries them.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use futures_util::{StreamExt, stream::FuturesUnordered};
use reqwest::{Client, RequestBuilder, redirect};
use tempfile::TempDir;

use crate::site::{STARTING_BALANCE, connect, fill};
use crate::{checks, visitor::Visit};

const ROUNDS: i64 = 4;
const PAYMENTS: i64 = 20;

/// A running shop. Dropping it sends `SIGKILL`.
struct Process {
    child: Child,
    url: String,
}

impl Process {
    fn start(directory: &TempDir) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_shop"));
        command.current_dir(directory).env("LISTEN", "127.0.0.1:0").stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let line = BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        Self { child, url: line.replace("ready on ", "") }
    }

    fn post(&self, path: &str, form: &str) -> RequestBuilder {
        let client = Client::builder().no_proxy().redirect(redirect::Policy::none());
        let request = client.build().unwrap().post(format!("{}{path}", self.url));
        request.header("content-type", "application/x-www-form-urlencoded").body(form.to_owned())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

#[tokio::test]
async fn a_retry_after_a_crash_pays_once() {
    let directory = TempDir::new().unwrap();
    let db = connect(&directory, Arc::default()).await;
    fill(&db).await;
    let products = "INSERT INTO products VALUES ('nail', 1), ('crane', 9000)";
    sqlx::query(products).execute(&db).await.unwrap();

    let mut shop = Process::start(&directory);
    let login = Visit::try_make(shop.post("/login", "name=ada&password=secret")).await.unwrap();
    let pay = |shop: &Process, key: i64, product: &str| {
        let request = shop.post("/orders", &format!("product={product}"));
        let request = request.header("cookie", login.cookie().unwrap());
        Visit::try_make(request.header("idempotency-key", key))
    };
    assert_eq!(pay(&shop, -1, "crane").await.unwrap().status, 402);

    for round in 0..ROUNDS {
        // Kill the shop as soon as it has answered one payment, while the others are running.
        let keys = round * PAYMENTS..(round + 1) * PAYMENTS;
        let mut running: FuturesUnordered<_> =
            keys.clone().map(|key| pay(&shop, key, "nail")).collect();
        let first = running.next().await.unwrap().unwrap();
        drop(shop);

        shop = Process::start(&directory);
        for key in keys {
            let retry = pay(&shop, key, "nail").await.unwrap();
            assert_eq!(retry.status, 200, "{retry:?}");
            assert_eq!(retry.body == first.body, retry.request_headers == first.request_headers);
        }
    }

    // A declined order stays declined once it is affordable, and a key stays with its product.
    sqlx::query("UPDATE products SET price = 1").execute(&db).await.unwrap();
    assert_eq!(pay(&shop, -1, "crane").await.unwrap().status, 402);
    assert_eq!(pay(&shop, 0, "crane").await.unwrap().status, 422);

    let balance = sqlx::query_scalar("SELECT balance FROM customers WHERE name = 'ada'");
    let balance: i64 = balance.fetch_one(&db).await.unwrap();
    assert_eq!(balance, STARTING_BALANCE - ROUNDS * PAYMENTS);
    checks::no_payment_is_half_saved(&db).await;
}
