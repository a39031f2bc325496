//! Servers that register themselves.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use axum::Router;
use common::{Registration, Running, Shutdown};
use futures_util::FutureExt;
use gateway::{Config, Gateway};
use http::{Request, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use serde_json::Value;
use testing::until;
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use crate::fairness::http2;
use crate::lifecycle::refuses;
use crate::observe::until_metric;
use crate::reload::{Configured, config};
use crate::support::{
    Answer, Upstream, command, console, console_request, free_address, full, get, read, send_from,
    text, upstream,
};

pub(crate) const TOKEN: &str = "the-token-of-default";
pub(crate) const OPEN: &str =
    "limit.enabled = false\n[cluster.default]\ntoken = 'the-token-of-default'\n";

/// Sends a registration request to the console. `line` is the method and the path below
/// `/services/`, such as `PUT default/a`.
pub(crate) async fn call(gateway: &Gateway, line: &str, token: &str, body: String) -> Answer {
    let (method, path) = line.split_once(' ').unwrap();
    let request = console_request(method, &format!("/services/{path}"));
    let request = request.header("authorization", format!("Bearer {token}")).body(full(body));
    read(send_from([127, 0, 0, 1], gateway.console_address(), request.unwrap()).await).await
}

pub(crate) async fn register(gateway: &Gateway, id: &str, port: u16) -> StatusCode {
    call(gateway, &format!("PUT default/{id}"), TOKEN, format!("{{\"port\":{port}}}")).await.status
}

pub(crate) async fn ids(gateway: &Gateway) -> Vec<String> {
    let all: Vec<Value> = serde_json::from_str(&console(gateway, "/upstreams").await.body).unwrap();
    all.iter().map(|upstream| upstream["id"].as_str().unwrap().to_owned()).collect()
}

/// Starts a server that registers itself, as a system does with `--register`. The server listens on
/// 127.0.0.7, so the gateway can only reach it if the registration is also sent from 127.0.0.7
/// instead of the default source address.
async fn system(console: std::net::SocketAddr, app: Router) -> Running {
    let register = format!("http://{console}/services/default").parse().ok();
    let running = Running::start(([127, 0, 0, 7], 0).into(), app, Shutdown::default()).await;
    running.unwrap().register(Registration { register, register_token: Some(TOKEN.into()) }).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_registers_and_leaves_without_losing_a_request() {
    let release = Arc::new(Semaphore::new(0));
    let released = Arc::clone(&release);
    let server = Upstream::start(move |_| {
        let released = Arc::clone(&released);
        async move { released.acquire().await.map(|_| text("late")).unwrap() }
    });
    let server = server.await;
    let configured = Configured::start(&config(OPEN, &[])).await;
    let gateway = &configured.gateway;

    assert_eq!(get(gateway, "/").await.status, 503);
    assert_eq!(register(gateway, "a", server.address.port()).await, 201);
    assert_eq!(register(gateway, "a", server.address.port()).await, 204);

    let (running, ()) = tokio::join!(get(gateway, "/"), async {
        until("the request arrives", async || server.requests() == 1).await;
        // Other servers coming and going must not reset the `in_flight` count of `a`, because an
        // operator who drains a server waits for that count to reach zero.
        register(gateway, "b", 1).await;
        call(gateway, "DELETE default/b", TOKEN, String::new()).await;
        assert_eq!(upstream(gateway, "default.a").await["in_flight"], 1);
        assert_eq!(call(gateway, "DELETE default/a", TOKEN, String::new()).await.status, 204);
        assert!(get(gateway, "/").await.body.contains("no-upstream"));
        release.add_permits(1);
    });
    assert_eq!(running.body, "late");
}

#[tokio::test]
async fn invalid_registrations_change_nothing() {
    let fixed = "[[upstream]]\nid = 'default.fixed'\nurl = 'http://127.0.0.1:1'";
    let configured = Configured::start(&config(&format!("{OPEN}{fixed}"), &[])).await;
    let gateway = &configured.gateway;
    let long = "a".repeat(65);

    for (id, body, status, hint) in [
        ("a", r#"{"port":0}"#, 400, "nonzero"),
        ("a", r#"{"port":65536}"#, 400, "65536"),
        ("a", r#"{"port":1,"host":"10.0.0.1"}"#, 400, "unknown field `host`"),
        ("a%22b", r#"{"port":1}"#, 400, "invalid id"),
        (&long, r#"{"port":1}"#, 400, "up to 64"),
        ("fixed", r#"{"port":2}"#, 409, "expected another id"),
    ] {
        let answer = call(gateway, &format!("PUT default/{id}"), TOKEN, body.into()).await;
        assert!(answer.status == status && answer.body.contains(hint), "{id} {body}: {answer:?}");
    }

    call(gateway, "DELETE default/fixed", TOKEN, String::new()).await;
    assert_eq!(ids(gateway).await, ["default.fixed"]);
}

#[tokio::test]
async fn a_full_cluster_rejects_new_servers_but_accepts_replacements() {
    let options = format!("health.type = 'off'\n{OPEN}lease = '1h'");
    let configured = Configured::start(&config(&options, &[])).await;

    for port in 1..=256 {
        assert_eq!(register(&configured.gateway, &port.to_string(), port).await, 201);
    }

    assert_eq!(register(&configured.gateway, "new", 257).await, 409);
    assert_eq!(register(&configured.gateway, "new", 1).await, 201);
    assert_eq!(ids(&configured.gateway).await[0], "default.2");
}

#[tokio::test]
async fn deregistering_a_server_removes_its_metrics_and_ends_its_health_check() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let checks = "health = { interval = '1h', timeout = '30m' }\nbalance.hash = 'path'";
    let options = format!("{checks}\n{OPEN}lease = '1h'");
    let configured = Configured::start(&config(&options, &[])).await;
    let gateway = &configured.gateway;

    register(gateway, "hangs", listener.local_addr().unwrap().port()).await;
    let (mut check, _) = listener.accept().await.unwrap();
    for id in 0..10 {
        register(gateway, &format!("brief{id}"), 1).await;
    }
    assert!(listener.accept().now_or_never().is_none(), "a second check");

    for id in ["brief9", "hangs"] {
        call(gateway, &format!("DELETE default/{id}"), TOKEN, String::new()).await;
    }

    let has_metrics = async || console(gateway, "/metrics").await.body.contains("\"default.");
    until("the metrics are gone", async || !has_metrics().await).await;
    check.read_to_end(&mut Vec::new()).await.unwrap();
}

#[tokio::test]
async fn a_lease_expires_unless_it_is_renewed() {
    let configured = Configured::start(&config(&format!("{OPEN}lease = '2s'"), &[])).await;
    let gateway = &configured.gateway;
    register(gateway, "renewed", 1).await;
    register(gateway, "silent", 2).await;

    until("the lease ends", async || {
        assert_eq!(register(gateway, "renewed", 1).await, 204);
        ids(gateway).await == ["default.renewed"]
    })
    .await;
}

#[tokio::test]
async fn the_last_healthy_servers_stay_registered_after_their_leases_expire() {
    let options = format!("health = {{ interval = '50ms', timeout = '1m' }}\n{OPEN}lease = '2s'");
    let configured = Configured::start(&config(&options, &[])).await;
    let gateway = &configured.gateway;
    let a = Upstream::named("a").await;
    let b = Upstream::named("b").await;
    let c = Upstream::named("c").await;

    // Register each server once and never renew, so that the leases expire one after the other. The
    // same happens when servers cannot reach the gateway's console, where they renew their leases.
    for (id, server) in [("a", &a), ("b", &b), ("c", &c)] {
        register(gateway, id, server.address.port()).await;
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
    }
    until_metric(gateway, "gateway_overdue_leases 3").await;
    assert_eq!(get(gateway, "/").await.status, 200);

    drop(c);
    until("`c` is gone", async || ids(gateway).await == ["default.a", "default.b"]).await;

    // Resume renewals for `a` only. Once `a` has been renewing for long enough to take over, the
    // gateway removes `b`.
    until("`b` is gone", async || {
        assert_eq!(register(gateway, "a", a.address.port()).await, 204);
        ids(gateway).await == ["default.a"]
    })
    .await;
}

#[tokio::test]
async fn registrations_survive_a_config_reload_unless_the_cluster_token_changes() {
    let server = Upstream::named("a").await;
    let configured = Configured::start(&config(OPEN, &[])).await;
    let gateway = &configured.gateway;

    register(gateway, "a", server.address.port()).await;
    let changed = config(&format!("balance.hash = 'path'\n{OPEN}"), &[]);
    configured.reload(&changed);
    assert_eq!(get(gateway, "/").await.body, "a");

    configured.reload(&changed.replace(TOKEN, "a-token-that-nobody-stole"));
    assert_eq!(get(gateway, "/").await.status, 503);
    assert_eq!(register(gateway, "a", server.address.port()).await, 401);
}

#[tokio::test]
async fn a_slow_client_cannot_occupy_a_registered_server_by_pretending_to_use_grpc() {
    let options = format!("timeouts.request_body = '200ms'\n{OPEN}lease = '1h'");
    let server = Upstream::named("a").await;
    let configured = Configured::start(&config(&options, &[])).await;
    register(&configured.gateway, "a", server.address.port()).await;

    let silent = StreamBody::new(futures_util::stream::pending());
    let liar = Request::post("http://a/").header("content-type", "application/grpc");
    let mut client = http2(configured.gateway.address()).await;

    client.send_request(liar.body(BodyExt::boxed(silent)).unwrap()).await.unwrap();
    assert_eq!(server.requests(), 0);
}

#[tokio::test]
async fn a_registration_does_not_reset_rate_limits_or_caches() {
    let calls = Arc::new(AtomicU32::new(0));
    let count =
        async move || ([("cache-control", "max-age=600")], calls.fetch_add(1, Relaxed).to_string());

    let more = "[cluster.other]\ntoken = 'the-token-of-the-other'\n\
        [[route]]\nname = 'other'\npath = '/other'\nto = 'other'\nlimit = { rate = '1/h' }\n\
        [[route]]\ncache = true";
    let configured = Configured::start(&config(&format!("{OPEN}{more}"), &[])).await;
    let gateway = &configured.gateway;
    let app = Router::new().route("/", axum::routing::get(count));
    let _system = system(gateway.console_address(), app).await;

    assert_eq!(get(gateway, "/").await.body, "0");
    assert_eq!(get(gateway, "/other").await.status, 503);

    call(gateway, "PUT other/a", "the-token-of-the-other", r#"{"port":1}"#.into()).await;
    register(gateway, "a", 1).await;

    assert_eq!(get(gateway, "/").await.body, "0");
    assert_eq!(get(gateway, "/other").await.status, 429);
}

#[tokio::test]
async fn a_server_registers_after_each_gateway_start_and_deregisters_before_shutting_down() {
    let address = free_address(77);
    let text = config(&format!("{OPEN}lease = '1h'"), &[]);
    let mut config = Config::parse("test.toml", &text).unwrap();
    config.console.listen = address;

    let running = system(address, Router::new().fallback(async || "here")).await;
    let start = async || {
        until("the port is free", async || std::net::TcpListener::bind(address).is_ok()).await;
        let gateway = Gateway::start(config.clone()).await.unwrap();
        until("the system registers", async || get(&gateway, "/").await.body == "here").await;
        gateway
    };

    start().await.stop().await;
    let gateway = start().await;
    running.stop().await;
    assert!(ids(&gateway).await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_dashboard_follows_a_server_that_comes_and_goes() {
    let configured = Configured::start(&config(&format!("{OPEN}lease = '1h'"), &[])).await;
    let server = Upstream::named("a").await;
    let gateway = &configured.gateway;
    let [console, clients] =
        [gateway.console_address(), gateway.address()].map(|it| format!("http://{it}"));
    let port = server.address.port().to_string();
    testing::client("gateway-discovery.mjs", &[&console, &clients, TOKEN, &port]);
}

#[test]
fn invalid_discovery_options_are_rejected() {
    let shared = format!("console.token = '{TOKEN}'\n[cluster.default]\ntoken = '{TOKEN}'");
    for (text, hint) in [
        ("[cluster.default]\ntoken = 'short'", "16 or more characters"),
        (&format!("{OPEN}lease = '1s'"), "2s or more"),
        (&format!("{OPEN}[cluster.other]\nlease = '5s'"), "expected `token`"),
        (&format!("{OPEN}health.type = 'grpc'"), "and no `token`"),
        (&shared, "differ from the console's token"),
    ] {
        refuses(text, text.lines().count(), text.lines().last().unwrap(), hint);
    }
}

#[tokio::test]
async fn a_drained_server_stays_drained_after_registering_with_a_new_port() {
    let configured = Configured::start(&config(OPEN, &[])).await;
    let gateway = &configured.gateway;
    register(gateway, "a", 1).await;
    command(gateway, "/upstreams/default.a/drain").await;

    assert_eq!(register(gateway, "a", 2).await, 201);
    assert_eq!(upstream(gateway, "default.a").await["state"], "draining");
}
