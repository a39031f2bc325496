//! Plays generated histories against the shop, directly and through proxies.
//!
//! A `history` says what each `visitor` and a `stranger` do. It is played on a `site`, which is the
//! shop or one of its `controls`, and then judged by the `checks`.

// Each visitor connects from its own loopback address, and macOS has only one by default.
#![cfg(target_os = "linux")]

mod checks;
mod controls;
mod crashes;
mod history;
#[path = "../../../../crates/tower/tests/it/proxy.rs"]
mod proxy;
mod site;
mod stranger;
mod visitor;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join_all, select_all};
use reqwest::Method;
use test_support::size;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::history::{History, Transport};
use crate::site::{App, Site};
use crate::visitor::{Visit, Visitor};

#[test]
fn the_shop_is_safe_and_transparent_in_random_histories() {
    let count = size(80, 500);
    let mut statuses = BTreeSet::new();
    for seed in (test_support::seed()..).take(count) {
        statuses.extend(check(shop::app, &History::generate(seed)));
    }

    // Make sure that the histories have declined payments, failed commits, floods, and timeouts.
    for status in [402, 429, 500, 504] {
        assert!(statuses.contains(&status), "no {status} among {statuses:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_uploads_do_not_hold_up_other_visitors() {
    let site = healthy_site().await;
    let history = History::generate(0);

    let visit = async {
        let _uploads = join_all((0..20).map(|_| stranger::stall_an_upload(&site))).await;
        Visitor::play(&site, &history.visitors[0]).await
    };
    let customer = timeout(Duration::from_secs(30), visit).await.expect("all permits are taken");
    assert!(customer.visits.iter().all(|visit| visit.status < 500));
}

#[tokio::test(flavor = "multi_thread")]
async fn strangers_get_no_session() {
    let site = healthy_site().await;
    let stranger = Visitor::new(&site, stranger::STRANGER, false);
    let sign_in = |password| stranger.post("/login", format!("name=ada&password={password}"));

    for (request, status) in [
        (stranger.request(Method::GET, "/login"), 200),
        (sign_in("wrong"), 401),
        (sign_in("secret").header("origin", "https://evil.example"), 403),
    ] {
        let visit = Visit::try_make(request).await.unwrap();
        assert_eq!((visit.status, visit.cookie()), (status, None));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_order_form_pays_once() {
    let site = healthy_site().await;
    let mut ada = Visitor::new(&site, "ada", false);
    ada.sign_in().await;

    for number in [1, 2] {
        let action = format!("/orders?key={}", ada.get("/checkout").await.token().unwrap());
        let click = || Visit::try_make(ada.post(&action, "product=chisel".into()));
        for receipt in join_all([click(), click()]).await {
            assert_eq!(receipt.unwrap().message(), format!("ada has paid for order {number}"));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_site_cannot_pay_with_a_customers_cookie() {
    let site = healthy_site().await;
    let mut ada = Visitor::new(&site, "ada", false);
    ada.sign_in().await;

    for (name, value, status, orders) in [
        ("origin", "https://evil.example", 403, 0),
        ("sec-fetch-site", "cross-site", 403, 0),
        ("sec-fetch-site", "same-origin", 200, 1),
    ] {
        let order = ada.post("/orders?key=1", "product=chisel".into()).header(name, value);
        assert_eq!(Visit::try_make(order).await.unwrap().status, status, "{value}");

        let count = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM orders");
        assert_eq!(count.fetch_one(&site.db).await.unwrap(), orders, "{value}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_used_form_says_that_its_first_order_may_be_paid() {
    let site = healthy_site().await;
    let mut ada = Visitor::new(&site, "ada", false);
    ada.sign_in().await;

    let order = |product| Visit::try_make(ada.post("/orders?key=1", format!("product={product}")));
    assert_eq!(order("chisel").await.unwrap().status, 200);

    let refusal = order("mallet").await.unwrap();
    assert_eq!(refusal.status, 422);
    assert_eq!(refusal.headers["content-type"], "text/html; charset=utf-8");
    assert!(refusal.message().contains("may be paid"), "{refusal:?}");
}

/// The test takes all database connections, so eight requests hold the bulkhead's permits until
/// they time out. The others must not wait until those permits are free.
#[tokio::test(flavor = "multi_thread")]
async fn queued_requests_are_refused_long_before_their_timeout() {
    const TIMEOUT: Duration = Duration::from_secs(8);

    let history = History { transport: Transport::Http1, ..History::generate(0) };
    let site = Site::start(|db, _| shop::app(db, TIMEOUT), &history).await.unwrap();
    let pool_size = site.db.options().get_max_connections();
    let _connections = join_all((0..pool_size).map(|_| site.db.acquire())).await;

    let guest = Visitor::new(&site, "ada", false);
    let visit = |_| Box::pin(Visit::try_make(guest.request(Method::GET, "/products")));
    let first = timeout(TIMEOUT * 7 / 8, select_all((0..12).map(visit)));
    let (refusal, ..) = first.await.expect("all requests are still waiting");
    assert_eq!(refusal.unwrap().status, 503);
}

#[tokio::test(flavor = "multi_thread")]
async fn guests_and_customers_share_the_cached_products() {
    let site = healthy_site().await;
    let mut ada = Visitor::new(&site, "ada", false);
    ada.get("/products").await;
    ada.sign_in().await;

    sqlx::query("UPDATE products SET price = 1").execute(&site.db).await.unwrap();
    for path in ["/products", "/checkout"] {
        assert!(ada.get(path).await.body.contains("chisel: 1200 cents"), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_escape_the_names_of_products() {
    let site = healthy_site().await;
    sqlx::query("INSERT INTO products VALUES ('<saw>', 1)").execute(&site.db).await.unwrap();
    let mut ada = Visitor::new(&site, "ada", false);
    ada.sign_in().await;

    for path in ["/products", "/checkout"] {
        let page = ada.get(path).await.body;
        assert!(page.contains("&lt;saw&gt;") && !page.contains("<saw>"), "{page}");
    }
}

#[test]
#[should_panic(expected = "a confirmed payment was not saved")]
fn a_transaction_in_front_of_idempotency_loses_payments() {
    check_mistake(controls::with_transaction_in_front);
}

async fn healthy_site() -> Site {
    let history =
        History { transport: Transport::Http1, has_faults: false, ..History::generate(0) };
    Site::start(shop::app, &history).await.unwrap()
}

/// Checks a control without proxies, so that it also fails where they are not installed.
fn check_mistake(app: App) {
    for seed in 0..40 {
        check(app, &History { transport: Transport::Http1, ..History::generate(seed) });
    }
}

/// Plays and checks a history, and returns the statuses that occurred in it.
fn check(app: App, history: &History) -> BTreeSet<u16> {
    println!("VOUSSOIR_SEED={} with {:?}", history.seed, history.transport);
    let Some((honest, stranger)) = play(app, history) else { return BTreeSet::new() };

    if !history.has_faults {
        let control = play(controls::without_our_layers, &history.without_stranger());
        let (expected, _) = control.unwrap();
        checks::responses_are_the_same(&honest, &expected);
    }

    let visits = honest.iter().chain([&stranger]).flat_map(|visitor| &visitor.visits);
    visits.map(|visit| visit.status).collect()
}

/// Plays a history, and checks the money and the secrets. Returns the honest visitors and the
/// stranger, or `None` if the history's proxy is not installed.
fn play(app: App, history: &History) -> Option<(Vec<Visitor>, Visitor)> {
    let play = async {
        let site = Site::start(app, history).await?;
        let honest = history.visitors.iter().map(|script| Visitor::play(&site, script));
        let (honest, stranger) =
            tokio::join!(join_all(honest), stranger::play(&site, &history.lies));

        let everybody: Vec<_> = honest.iter().chain([&stranger]).collect();
        checks::secrets_stay_with_their_owners(&everybody);
        checks::browsers_can_read_all_responses(&everybody);
        checks::confirmed_payments_are_saved_once(&everybody, &site.db).await;
        checks::no_payment_is_half_saved(&site.db).await;
        Some((honest, stranger))
    };

    // Each history has its own runtime, so that its server and its connections end with it.
    let runtime = Runtime::new().unwrap();
    runtime.block_on(async { timeout(Duration::from_mins(2), play).await.expect("a visit hangs") })
}
