use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gateway::{Config, Gateway};
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::observe::metric;
use crate::support::{
    Upstream, closed_port, command, console, full, get, request, send, send_from, text, until,
    upstream,
};

/// A gateway with a configuration file.
pub(crate) struct Configured {
    pub(crate) gateway: Gateway,
    pub(crate) file: PathBuf,
    _directory: TempDir,
}

impl Configured {
    pub(crate) async fn start(text: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("gateway.toml");
        fs::write(&file, text).unwrap();
        let config = Config::load(&file).unwrap_or_else(|error| panic!("{error}"));
        let gateway = Gateway::start(config).await.unwrap();
        Self { gateway, file, _directory: directory }
    }

    pub(crate) fn reload(&self, text: &str) {
        fs::write(&self.file, text).unwrap();
        self.gateway.reload().unwrap();
    }
}

pub(crate) fn config(options: &str, upstreams: &[&Upstream]) -> String {
    let upstreams = upstreams.iter().enumerate().map(|(id, upstream)| {
        format!("[[upstream]]\nid = \"{id}\"\nurl = \"http://{}\"\n", upstream.address)
    });
    let upstreams: String = upstreams.collect();
    format!("listen = \"127.0.0.1:0\"\nconsole.listen = \"127.0.0.1:0\"\n{options}\n{upstreams}")
}

const NO_LIMIT: &str = "limit.rate = \"1000000/s\"";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reloads_under_load_lose_no_request() {
    let a = Upstream::named("a").await;
    let b = Upstream::named("b").await;
    let both = config(NO_LIMIT, &[&a, &b]);
    let one = config(&format!("{NO_LIMIT}\nbalance.algorithm = \"random\""), &[&b]);
    let configured = Arc::new(Configured::start(&both).await);

    let is_done = Arc::new(AtomicBool::new(false));
    let reloads = tokio::spawn({
        let configured = Arc::clone(&configured);
        let is_done = Arc::clone(&is_done);
        async move {
            let mut reloads = 0;
            while !is_done.load(Ordering::Relaxed) || reloads < 10 {
                configured.reload(if reloads % 2 == 0 { &one } else { &both });
                reloads += 1;
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    });

    let clients = (0..4).map(|_| {
        let configured = Arc::clone(&configured);
        tokio::spawn(async move {
            for _ in 0..500 {
                let answer = get(&configured.gateway, "/").await;
                assert_eq!(answer.status, StatusCode::OK, "{}", answer.body);
            }
        })
    });

    for client in clients.collect::<Vec<_>>() {
        client.await.unwrap();
    }
    is_done.store(true, Ordering::Relaxed);
    reloads.await.unwrap();
    assert!(a.requests() > 0 && b.requests() > a.requests());
}

#[tokio::test]
async fn a_reload_applies_to_open_connections() {
    let server = Upstream::start(|request: Request<Incoming>| async move {
        let client = request.headers()["x-forwarded-for"].to_str().unwrap();
        Response::new(full(client.to_owned()))
    })
    .await;

    let configured = Configured::start(&config("", &[&server])).await;
    let mut proxy = TcpStream::connect(configured.gateway.address()).await.unwrap();

    for (options, expected) in [
        ("", "\r\n\r\n127.0.0.1"),
        ("client.trusted_proxies = [\"127.0.0.1/32\"]", "\r\n\r\n203.0.113.9, 127.0.0.1"),
    ] {
        configured.reload(&config(options, &[&server]));
        let request = b"GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: 203.0.113.9\r\n\r\n";
        proxy.write_all(request).await.unwrap();
        let mut answer = Vec::new();
        while !answer.ends_with(b"127.0.0.1") {
            assert!(proxy.read_buf(&mut answer).await.unwrap() > 0, "the connection closed");
        }

        let answer = String::from_utf8(answer).unwrap();
        assert!(answer.ends_with(expected), "{answer}");
    }
}

#[tokio::test]
async fn a_reload_keeps_the_rate_limit_usage_of_clients() {
    let server = Upstream::named("a").await;
    let limit = |rate| config(&format!("limit.rate = \"{rate}/h\""), &[&server]);
    let configured = Configured::start(&limit(2)).await;

    for status in [200, 200, 429] {
        assert_eq!(get(&configured.gateway, "/").await.status, status);
    }

    configured.reload(&limit(2));
    assert_eq!(get(&configured.gateway, "/").await.status, 429, "the same limit");

    configured.reload(&format!("limit.max_keys = 500\n{}", limit(2)));
    assert_eq!(get(&configured.gateway, "/").await.status, 429, "another number of clients");

    configured.reload(&limit(3));
    for status in [200, 429] {
        assert_eq!(get(&configured.gateway, "/").await.status, status, "a higher limit");
    }
}

#[tokio::test]
async fn a_full_limiter_admits_new_clients_and_counts_evictions_across_reloads() {
    let server = Upstream::named("a").await;
    let limit =
        |rate| config(&format!("limit.max_keys = 1\nlimit.rate = \"{rate}/h\""), &[&server]);
    let configured = Configured::start(&limit(1)).await;
    let gateway = &configured.gateway;

    for client in 0..6 {
        if client == 3 {
            configured.reload(&limit(2));
        }
        let request = request("/").body(full("")).unwrap();
        let response = send_from([127, 0, 0, 1 + client], gateway.address(), request).await;

        assert_eq!(response.status(), 200);
        assert_eq!(metric(gateway, "ratelimit_forgotten_keys_total").await, u64::from(client));
    }
}

#[tokio::test]
async fn a_reload_keeps_an_upstream_draining_and_lets_running_requests_finish() {
    let release = Arc::new(tokio::sync::Notify::new());
    let released = Arc::clone(&release);
    let slow = Upstream::start(move |_| {
        let released = Arc::clone(&released);
        async move {
            released.notified().await;
            text("slow")
        }
    })
    .await;

    let spare = Upstream::named("spare").await;
    let new = Upstream::named("new").await;
    let configured = Configured::start(&config(NO_LIMIT, &[&slow, &spare])).await;
    let gateway = &configured.gateway;
    // Drain the spare upstream, so that the next request is sure to go to the slow one.
    command(gateway, "/upstreams/1/drain").await;

    let running = send(gateway, request("/").body(full("")).unwrap());
    let reload = async {
        testing::until("the request has arrived", || async { slow.requests() > 0 }).await;
        configured.reload(&config(NO_LIMIT, &[&slow, &spare, &new]));
        assert_eq!(upstream(gateway, "1").await["state"], "draining");
        release.notify_one();
    };
    let (running, ()) = tokio::join!(running, reload);
    assert_eq!(running.status(), StatusCode::OK);
}

#[tokio::test]
async fn a_reload_reports_the_changed_options_that_need_a_restart() {
    let server = Upstream::named("a").await;
    let configured = Configured::start(&config("", &[&server])).await;
    assert!(configured.gateway.reload().unwrap().is_empty());
    configured.reload(&config("console.token = 'a new token'\ntimeouts.send = '5s'", &[&server]));
    let answer = command(&configured.gateway, "/reload").await.body;
    assert!(answer.contains(r#""needs_restart":["console.token","timeouts.send"]"#), "{answer}");
}

#[tokio::test]
async fn a_reload_reopens_the_log_even_if_the_configuration_is_invalid() {
    let server = Upstream::named("a").await;
    let configured = Configured::start(&config("log.requests = 'new.log'", &[&server])).await;
    let log = configured.file.with_file_name("new.log");
    fs::rename(&log, log.with_file_name("old.log")).unwrap();

    fs::write(&configured.file, "invalid").unwrap();
    configured.gateway.reload().unwrap_err();

    get(&configured.gateway, "/later").await;
    let is_logged = || async { fs::read_to_string(&log).unwrap().contains("/later") };
    testing::until("the new log has the request", is_logged).await;
}

#[tokio::test]
async fn reloading_an_invalid_file_keeps_the_old_configuration() {
    let server = Upstream::named("a").await;
    let configured = Configured::start(&config(NO_LIMIT, &[&server])).await;

    fs::write(&configured.file, "[[upstream]]\nid = 7\n").unwrap();
    let error = configured.gateway.reload().unwrap_err().to_string();
    assert!(error.contains(":2:") && error.contains("id = 7"), "{error}");

    let log = config(&format!("{NO_LIMIT}\nlog.requests = \"/missing/x.log\""), &[&server]);
    fs::write(&configured.file, log).unwrap();
    let error = configured.gateway.reload().unwrap_err().to_string();
    assert!(error.contains("/missing/x.log") && error.contains("log.requests"), "{error}");

    let refused = command(&configured.gateway, "/reload").await;
    assert_eq!(refused.status, StatusCode::CONFLICT);
    assert_eq!(get(&configured.gateway, "/").await.body, "a");
}

#[tokio::test]
async fn a_new_upstream_that_is_down_becomes_unhealthy() {
    let server = Upstream::named("a").await;
    let text = config("health.interval = \"20ms\"", &[&server]);
    let configured = Configured::start(&text).await;
    let dead = format!("[[upstream]]\nid = \"dead\"\nurl = \"http://{}\"\n", closed_port());
    configured.reload(&format!("{text}{dead}"));
    until(&configured.gateway, "dead", "state", "unhealthy").await;
}

#[tokio::test]
async fn a_reload_changes_the_response_timeout() {
    let server = Upstream::start(|_| std::future::pending()).await;
    let configured = Configured::start(&config(NO_LIMIT, &[&server])).await;
    let options = format!("{NO_LIMIT}\ntimeouts.response = \"50ms\"");
    configured.reload(&config(&options, &[&server]));
    let answer = tokio::time::timeout(Duration::from_secs(10), get(&configured.gateway, "/"));
    assert_eq!(answer.await.expect("a timeout").status, StatusCode::GATEWAY_TIMEOUT);
}

#[tokio::test]
async fn each_request_writes_one_line_to_the_access_log() {
    let server = Upstream::start(|request: http::Request<_>| async move {
        http::Response::new(full(request.headers()["traceparent"].as_bytes().to_vec()))
    })
    .await;

    let directory = tempfile::tempdir().unwrap();
    let log = directory.path().join("requests.log");
    let options = format!("log.requests = \"{}\"\nlimit.rate = \"2/h\"", log.display());
    let configured = Configured::start(&config(&options, &[&server])).await;
    let gateway = &configured.gateway;

    let trace = "0af7651916cd43dd8448eb211c80319c";
    let traced = request("/x?y=1")
        .header("traceparent", format!("00-{trace}-b7ad6b7169203331-01"))
        .body(full(""))
        .unwrap();
    let answer = crate::support::read(send(gateway, traced).await).await;
    assert_eq!(answer.body, format!("00-{trace}-b7ad6b7169203331-01"));
    let new = get(gateway, "/").await.body;
    get(gateway, "/").await;

    let lines = loop {
        let text = fs::read_to_string(&log).unwrap();
        if text.lines().count() == 3 {
            break text;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    let lines: Vec<serde_json::Value> =
        lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();

    for (field, value) in [
        ("trace", trace.into()),
        ("client", "127.0.0.1".into()),
        ("method", "GET".into()),
        ("host", "gateway.test".into()),
        ("path", "/x?y=1".into()),
        ("route", "default".into()),
        ("upstream", "0".into()),
        ("status", 200.into()),
        ("problem", serde_json::Value::Null),
        ("bytes", 55.into()),
    ] {
        assert_eq!(lines[0][field], value, "{field} in {}", lines[0]);
    }

    assert_eq!(lines[1]["trace"], new[3..35]);
    assert_eq!(lines[2]["problem"], "rate-limited");
    assert!(console(gateway, "/metrics").await.body.contains("gateway_requests_denied_total 1\n"));
}
