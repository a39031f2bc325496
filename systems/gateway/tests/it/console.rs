use gateway::{Config, Demo, Gateway, Traffic};
use http::StatusCode;

use crate::support::{
    Upstream, command, console, console_request, gateway, get, send_to_console, until, upstream,
};

async fn demo() -> Gateway {
    let mut config = Config { listen: ([127, 0, 0, 1], 0).into(), ..Config::default() };
    config.console.listen = config.listen;
    Gateway::start_demo(config, Demo::start(Traffic::Off).await.unwrap()).await.unwrap()
}

#[tokio::test]
async fn the_console_is_not_served_on_the_proxy_port() {
    let server = Upstream::named("a").await;
    let gateway = gateway("", &[server.address]).await;

    for path in ["/_gateway/", "/_gateway/upstreams", "/metrics", "/upstreams/a/drain"] {
        assert_eq!(get(&gateway, path).await.body, "a", "{path} belongs to the upstream");
    }
}

#[tokio::test]
async fn console_commands_need_the_bearer_token() {
    let server = Upstream::named("a").await;
    let gateway = gateway("", &[server.address]).await;

    let drain = console_request("POST", "/upstreams/a/drain");
    let answer = send_to_console(&gateway, drain).await;
    assert_eq!(answer.status, StatusCode::UNAUTHORIZED);
    assert_eq!(answer.header("www-authenticate"), Some("Bearer"));
    for wrong in ["Bearer ", "Bearer wrong", "Basic eA=="] {
        let drain = console_request("POST", "/upstreams/a/drain").header("authorization", wrong);
        assert_eq!(send_to_console(&gateway, drain).await.status, StatusCode::UNAUTHORIZED);
    }
    assert_eq!(upstream(&gateway, "a").await["state"], "healthy");

    assert_eq!(command(&gateway, "/upstreams/a/drain").await.status, StatusCode::OK);
    assert_eq!(upstream(&gateway, "a").await["state"], "draining");
}

#[tokio::test]
async fn websites_cannot_read_the_console_through_dns_rebinding() {
    let server = Upstream::named("a").await;
    let options = "[console]\nlisten = \"127.0.0.1:0\"\nhosts = [\"ops.example\"]\n";
    let gateway = gateway(options, &[server.address]).await;

    for (host, status) in [
        ("evil.example:9090", 403),
        ("localhost.evil.example", 403),
        ("", 403),
        ("localhost:9090", 200),
        ("127.0.0.1:9090", 200),
        ("[::1]:9090", 200),
        ("OPS.example", 200),
        ("gateway:9090", 200),
        ("gateway.shop.svc.cluster.local", 200),
        ("gateway.svc.evil.example", 403),
    ] {
        let request = http::Request::get("/upstreams").header("host", host);
        assert_eq!(send_to_console(&gateway, request).await.status, status, "host {host:?}");
    }
}

#[tokio::test]
async fn the_dashboard_loads_nothing_from_other_sites() {
    let server = Upstream::named("a").await;
    let page = console(&gateway("", &[server.address]).await, "/").await;

    assert_eq!(page.status, StatusCode::OK);
    assert_eq!(page.header("content-type"), Some("text/html; charset=utf-8"));
    assert!(page.body.starts_with("<!doctype html>") && page.body.contains("EventSource"));
    assert_eq!(page.body.matches("<style>").count(), 1, "the style of the gateway is part of it");
    let links = ["src=\"http", "href=\"http", "@import", "url(http"];
    assert!(links.iter().all(|link| !page.body.contains(link)));
}

#[tokio::test]
async fn metrics_count_requests() {
    let server = Upstream::named("a").await;
    let gateway = gateway("[limit]\nrate = \"3/h\"\n", &[server.address]).await;

    for _ in 0..5 {
        get(&gateway, "/").await;
    }

    let metrics = console(&gateway, "/metrics").await;
    assert!(metrics.header("content-type").unwrap().starts_with("text/plain"));
    for line in [
        "gateway_requests_allowed_total 3\n",
        "gateway_requests_denied_total 2\n",
        "gateway_problems_total{type=\"rate-limited\"} 2\n",
        "gateway_upstream_responses_total{upstream=\"a\",code=\"200\"} 3\n",
        "gateway_upstream_latency_seconds_count{upstream=\"a\"} 3\n",
        "gateway_upstream_in_flight{upstream=\"a\"} 0\n",
        "gateway_upstream_state{upstream=\"a\",state=\"healthy\"} 1\n",
        "gateway_upstream_state{upstream=\"a\",state=\"ejected\"} 0\n",
        "gateway_clients 1\n",
        "# TYPE gateway_requests_allowed_total counter\n",
        "# TYPE gateway_build_info gauge\n",
    ] {
        assert!(metrics.body.contains(line), "{line:?} is missing in:\n{}", metrics.body);
    }

    let scrape =
        console_request("GET", "/metrics").header("accept", "application/openmetrics-text");
    assert!(send_to_console(&gateway, scrape).await.body.ends_with("# EOF\n"));
}

#[tokio::test]
async fn the_servers_of_the_demo_can_be_killed_and_revived() {
    let gateway = demo().await;
    let answer = get(&gateway, "/hello").await;
    assert!(answer.body.contains("\"path\":\"/hello\""), "{}", answer.body);

    assert_eq!(command(&gateway, "/upstreams/good/kill").await.status, StatusCode::OK);
    until(&gateway, "good", "state", "unhealthy").await;
    assert_eq!(upstream(&gateway, "good").await["running"], false);

    for _ in 0..20 {
        assert!(!get(&gateway, "/").await.body.contains("\"good\""));
    }

    assert_eq!(command(&gateway, "/upstreams/good/revive").await.status, StatusCode::OK);
    until(&gateway, "good", "state", "healthy").await;
    assert_eq!(upstream(&gateway, "good").await["running"], true);
}

#[tokio::test]
async fn the_error_for_an_unknown_command_says_what_is_expected() {
    let demo = demo().await;
    let server = Upstream::named("a").await;
    let real = gateway("", &[server.address]).await;

    for (gateway, path, expected) in [
        (&demo, "/upstreams/best/kill", "flaky"),
        (&demo, "/upstreams/best/drain", "`best`"),
        (&demo, "/upstreams/good/stop", "undrain, kill"),
        (&demo, "/traffic/high", "busy"),
        (&real, "/upstreams/a/kill", "drain or undrain"),
        (&real, "/traffic/busy", "demo"),
    ] {
        let answer = command(gateway, path).await;
        assert_eq!(answer.status, StatusCode::NOT_FOUND);
        assert!(answer.body.contains(expected), "{}", answer.body);
    }
}
