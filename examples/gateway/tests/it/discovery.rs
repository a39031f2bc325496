//! Servers that register themselves.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use axum::Router;
use gateway::{Config, Gateway};
use http::StatusCode;
use serde_json::Value;
use service::{Registration, Running, Shutdown};
use service_testing::until;
use tokio::sync::Semaphore;

use crate::lifecycle::refuses;
use crate::reload::{Configured, config};
use crate::support::{
    Answer, Upstream, console, console_request, free_address, full, get, read, send_from,
    send_to_console, text, upstream,
};

const TOKEN: &str = "the-token-of-default";
const OPEN: &str = "limit.enabled = false\n[cluster.default]\ntoken = 'the-token-of-default'\n";

/// Sends a request such as `PUT default/a`.
async fn call(gateway: &Gateway, line: &str, token: &str, body: String) -> Answer {
    let (method, path) = line.split_once(' ').unwrap();
    let request = console_request(method, &format!("/services/{path}"));
    let request = request.header("authorization", format!("Bearer {token}")).body(full(body));
    read(send_from([127, 0, 0, 1], gateway.console_address(), request.unwrap()).await).await
}

async fn register(gateway: &Gateway, id: &str, port: u16) -> StatusCode {
    call(gateway, &format!("PUT default/{id}"), TOKEN, format!("{{\"port\":{port}}}")).await.status
}

async fn ids(gateway: &Gateway) -> Vec<String> {
    let all: Vec<Value> = serde_json::from_str(&console(gateway, "/upstreams").await.body).unwrap();
    all.iter().map(|upstream| upstream["id"].as_str().unwrap().to_owned()).collect()
}

/// Starts a system as `--register` does. Its address differs from the one that it would send from by default.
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
    let (server, configured) = (server.await, Configured::start(&config(OPEN, &[])).await);
    let gateway = &configured.gateway;
    assert_eq!(get(gateway, "/").await.status, 503);
    assert_eq!(register(gateway, "a", server.address.port()).await, 201);
    assert_eq!(register(gateway, "a", server.address.port()).await, 204);

    let (running, ()) = tokio::join!(get(gateway, "/"), async {
        until("the request arrives", async || server.requests() == 1).await;
        assert_eq!(call(gateway, "DELETE default/a", TOKEN, String::new()).await.status, 204);
        assert!(get(gateway, "/").await.body.contains("no-upstream"));
        release.add_permits(1);
    });
    assert_eq!(running.body, "late");
}

#[tokio::test]
async fn only_the_token_of_a_cluster_changes_it() {
    let others = "[cluster.other]\ntoken = 'the-token-of-the-other'\n[cluster.closed]\n\
        [[upstream]]\nid = 'closed.a'\nurl = 'http://127.0.0.1:1'\ncluster = 'closed'";
    let configured = Configured::start(&config(&format!("{OPEN}{others}"), &[])).await;
    let gateway = &configured.gateway;
    register(gateway, "a", 1).await;
    let (other, of_console) = ("the-token-of-the-other", gateway.console_token());
    for (path, token) in [
        ("default/a", ""),
        ("default/a", other),
        ("default/a", of_console),
        ("%64efault/a", other),
        ("other/../default/a", other),
        ("other/..%2Fdefault%2Fa", other),
        ("closed/a", ""),
        ("closed/a", TOKEN),
        ("closed/a", of_console),
        ("unknown/a", TOKEN),
    ] {
        for method in ["PUT", "DELETE"] {
            let line = format!("{method} {path}");
            let answer = call(gateway, &line, token, r#"{"port":2}"#.into()).await;
            assert!(answer.status.is_client_error(), "{line} with {token:?}: {answer:?}");
        }
    }
    // The same id and address in another cluster replace nothing.
    assert_eq!(call(gateway, "PUT other/a", other, r#"{"port":1}"#.into()).await.status, 201);
    assert_eq!(ids(gateway).await, ["closed.a", "default.a", "other.a"]);
    assert_eq!(upstream(gateway, "default.a").await["address"], "127.0.0.1:1");

    let drain = console_request("POST", "/upstreams/default.a/drain");
    let drain = drain.header("authorization", format!("Bearer {TOKEN}"));
    assert_eq!(send_to_console(gateway, drain).await.status, 401);
}

#[tokio::test]
async fn invalid_registrations_change_nothing() {
    let fixed = "[[upstream]]\nid = 'default.fixed'\nurl = 'http://127.0.0.1:1'";
    let configured = Configured::start(&config(&format!("{OPEN}{fixed}"), &[])).await;
    let (gateway, long) = (&configured.gateway, "a".repeat(65));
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
async fn a_full_cluster_only_takes_a_new_process_at_a_known_address() {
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
async fn a_lease_ends_unless_it_is_renewed() {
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
async fn registrations_survive_a_reload_but_not_a_new_token() {
    let (server, configured) =
        (Upstream::named("a").await, Configured::start(&config(OPEN, &[])).await);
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
async fn a_registration_keeps_the_limits_and_the_caches_of_other_clusters() {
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
    assert_eq!(get(gateway, "/").await.body, "0");
    assert_eq!(get(gateway, "/other").await.status, 429);
}

#[tokio::test]
async fn a_system_waits_for_the_gateway_returns_after_its_restart_and_leaves() {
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
    let (server, gateway) = (Upstream::named("a").await, &configured.gateway);
    let [console, clients] =
        [gateway.console_address(), gateway.address()].map(|it| format!("http://{it}"));
    let port = server.address.port().to_string();
    service_testing::client("gateway-discovery.mjs", &[&console, &clients, TOKEN, &port]);
}

#[test]
fn options_for_discovery_that_cannot_work_are_refused() {
    let shared = format!("console.token = '{TOKEN}'\n[cluster.default]\ntoken = '{TOKEN}'");
    for (text, hint) in [
        ("[cluster.default]\ntoken = 'short'", "16 or more characters"),
        (&format!("{OPEN}lease = '1s'"), "2s or more"),
        (&format!("{OPEN}[cluster.other]\nlease = '5s'"), "expected `token`"),
        (&shared, "another token than the console's"),
    ] {
        refuses(text, text.lines().count(), text.lines().last().unwrap(), hint);
    }
}
