//! Tests of the ntfy protocol, using ntfy's own command line tool and the requests that its apps
//! make.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::{Value, json};
use testing::{answer, installed, program, status};

use crate::support::System;

#[tokio::test]
async fn the_ntfy_cli_can_publish_poll_and_subscribe() {
    if !installed("ntfy") {
        return;
    }
    let system = System::start("", &[]).await;

    let [first, last] = [0, system.nodes.len() - 1].map(|node| system.nodes[node].url("/bob"));
    let publish = |login: [&str; 2], title| {
        let options = ["--title", title, "--tags", "warning,größe", "--priority", "high"];
        program("ntfy", &[&["publish"], &login[..], &options, &[&first, "Fertig ✓"]].concat());
    };
    let summary = |line: &str| {
        let message: Value = line.parse().unwrap();
        json!([message["title"], message["message"], message["tags"], message["priority"]])
    };
    let expected = |title| json!([title, "Fertig ✓", ["warning", "größe"], 4]);

    publish(["--user", "bob:secret"], "Grüße 🎉");
    publish(["--token", &system.operator_token], "=?UTF-8?B?5L2g5aW9?=");
    let polled = program("ntfy", &["subscribe", "--poll", "--user", "bob:secret", &last]).unwrap();
    assert_eq!(polled.lines().map(summary).collect::<Vec<_>>(), ["Grüße 🎉", "你好"].map(expected));

    // Run the subscriber under `timeout`, because it would reconnect forever if the test failed
    // before killing it.
    let mut subscriber = Command::new("timeout")
        .args(["60", "ntfy", "subscribe", "--since", "latest", "--user", "bob:secret", &last])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(subscriber.stdout.take().unwrap()).lines();
    let old = lines.next();
    publish(["--user", "bob:secret"], "Привет");
    let new = lines.next();
    program("kill", &[&subscriber.id().to_string()]);
    subscriber.wait().unwrap();

    assert_eq!(
        [old, new].map(|line| summary(&line.unwrap().unwrap())),
        ["你好", "Привет"].map(expected)
    );
}

#[tokio::test]
async fn the_health_auth_and_poll_requests_of_ntfy_apps_work() {
    let system = System::start("", &[]).await;
    let text = async |line: &str| system.request(line).send().await.unwrap().text().await.unwrap();
    assert_eq!(answer(system.anonymous("GET /v1/health")).await.1, json!({ "healthy": true }));
    assert_eq!(answer(system.request("GET /NAME/auth")).await.1, json!({ "success": true }));

    let first = system.ok("POST /", json!({ "topic": system.user, "message": "two\nlines" })).await;
    system.ok("POST /", json!({ "topic": "bob", "message": "other" })).await;
    assert_eq!(text("GET /NAME/raw?poll=1").await, "two lines\n");
    assert_eq!(text("GET /NAME,bob,bob/json?poll=1").await.lines().count(), 2);

    let since = first["id"].as_str().unwrap();
    assert_eq!(text(&format!("GET /NAME,bob/raw?poll=1&since={since}")).await, "other\n");
    assert_eq!(system.inbox("hwQ2YpKdmg6B").await.len(), 1, "an id from ntfy's own server");
}

#[tokio::test]
async fn publishing_by_link_rejects_cookies_cross_site_requests_and_head() {
    let system = System::start("", &[]).await;
    let auth = BASE64_URL_SAFE_NO_PAD.encode(format!("Bearer {}", system.operator_token));
    for path in ["publish", "send", "trigger"] {
        let link = format!("GET /NAME/{path}?message=Hi&auth={auth}");
        assert_eq!(answer(system.anonymous(&link)).await.1["message"], "Hi");
    }

    let login = json!({ "name": "ada", "password": "secret" });
    let session = system.anonymous("POST /account/session").json(&login).send().await.unwrap();
    let cookie = session.headers()["set-cookie"].to_str().unwrap().split(';').next().unwrap();
    for refused in [
        system.anonymous("GET /NAME/publish").header("cookie", cookie),
        system.request("GET /NAME/publish").header("sec-fetch-site", "cross-site"),
        system.request("HEAD /NAME/publish"),
    ] {
        assert_eq!(status(refused).await, 403);
    }
    assert_eq!(system.inbox("all").await.len(), 3);
}

#[tokio::test]
async fn backslash_n_is_a_line_break_only_in_the_message_parameter() {
    let system = System::start("", &[]).await;
    for (request, message) in [
        (system.request("POST /NAME").header("message", r"a\nb\nc"), "a\nb\nc"),
        (system.request("POST /NAME?m=a%5Cnb"), "a\nb"),
        (system.request("POST /NAME").body(r"C:\new"), r"C:\new"),
    ] {
        assert_eq!(answer(request).await.1["message"], message);
    }
}

#[tokio::test]
async fn empty_fields_of_a_published_message_are_treated_as_missing() {
    let system = System::start("", &[]).await;
    let message = json!({ "topic": system.user, "priority": 0, "delay": "", "attach": null });
    let sent = system.ok("POST /?tags=a,,b", message).await;
    assert_eq!((&sent["priority"], &sent["tags"]), (&json!(3), &json!(["a", "b"])));
}

#[tokio::test]
async fn a_subscription_gets_only_the_messages_that_match_its_filters() {
    let system = System::start("", &[]).await;
    let mut ids = Vec::new();
    for (text, title, priority, tags) in
        [("a", "Disk", 5, "x,y"), ("b", "Disk", 3, "x"), ("c", "Mail", 4, "y")]
    {
        let message = json!({ "topic": system.user, "message": text });
        let line = format!("POST /?title={title}&priority={priority}&tags={tags}");
        ids.push(system.ok(&line, message).await["id"].take());
    }

    let by_id = format!("id={}", ids[1].as_str().unwrap());
    for (filter, expected) in [
        ("priority=5", "a\n"),
        ("p=high,urgent", "a\nc\n"),
        ("tags=y,x", "a\n"),
        ("title=Disk&prio=3", "b\n"),
        ("message=c", "c\n"),
        (&by_id, "b\n"),
        ("title=disk", ""),
        ("scheduled=1", "a\nb\nc\n"),
    ] {
        // A browser's own `Priority` header is no filter.
        let poll = system.request(&format!("GET /NAME/raw?poll=Yes&{filter}"));
        let poll = poll.header("priority", "u=1, i").timeout(Duration::from_mins(1));
        assert_eq!(poll.send().await.unwrap().text().await.unwrap(), expected, "{filter}");
    }
    assert_eq!(status(system.request("GET /NAME/raw?priority=6")).await, 422);

    let stream = system.request("GET /NAME/raw?since=all").header("x-tags", "y").header("p", "4");
    let mut stream = stream.send().await.unwrap();
    let mut text = String::new();
    while text.trim().is_empty() {
        text += str::from_utf8(&stream.chunk().await.unwrap().unwrap()).unwrap();
    }
    assert_eq!(text.trim(), "c");
}

#[tokio::test]
async fn a_parameter_that_would_change_the_result_is_refused() {
    let system = System::start("", &[]).await;
    for (name, value) in [
        ("cache", "no"),
        ("firebase", "0"),
        ("template", "grafana"),
        ("sequence_id", "7"),
        ("sid", "7"),
        ("up", "1"),
        ("poll-id", "7"),
        ("delay", "1h"),
    ] {
        for request in [
            system.request("POST /NAME").header(format!("x-{name}"), value),
            system.request(&format!("GET /NAME/publish?{name}={value}")),
            system.request("POST /").json(&json!({ "topic": system.user, name: value })),
        ] {
            let (status, problem) = answer(request).await;
            let detail = problem["detail"].to_string();
            assert!(
                status == 422 && detail.contains(&format!("Remove the parameter `{name}`")),
                "{name}: {problem}"
            );
        }
    }
    assert_eq!(system.inbox("all").await.len(), 0);

    let harmless = "cache=yes&firebase=True&tpl=no&up=0&markdown=yes&click=https://example.com";
    assert_eq!(status(system.request(&format!("POST /NAME?{harmless}"))).await, 200);
}
