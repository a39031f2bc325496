//! Tests that third-party clients work through a gateway, and that the pages work in a browser.

use gateway::{Config, Gateway};
use serde_json::{Value, json};
use testing::{client, eventually, has_clients, has_python, installed, ok, program, python, until};

use crate::support::{Arcade, PASSWORD};

/// Starts a separate gateway that forwards all requests to `system`, and returns its URL. This is
/// for clients that cannot resolve `SYSTEM.localhost`.
async fn gateway_to(arcade: &Arcade, system: &str) -> String {
    // Do not buffer requests to `video`. An interrupted tus upload can only resume if the server
    // has received the part that was already sent.
    let buffers = system != "video";
    let config = format!(
        "listen = '127.0.0.1:0'\nconsole.listen = '127.0.0.1:0'\nlimit.rate = '20000/s'\n\
         all_routes.buffer_requests = {buffers}\n\
         [[upstream]]\nid = '{system}'\nurl = 'http://{}'",
        arcade.state(system).await["address"].as_str().unwrap()
    );
    let gateway = Gateway::start(Config::parse("gateway.toml", &config).unwrap()).await.unwrap();
    format!("http://{}", gateway.address())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shlink_sdk_manages_links_through_a_gateway() {
    let arcade = Arcade::start(&[]).await;
    client("shlink.mjs", &[&gateway_to(&arcade, "shortener").await, &arcade.secret("api-key")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn opensearch_gets_suggestions_through_a_gateway() {
    let arcade = Arcade::start(&[]).await;
    client("opensearch.mjs", &[&gateway_to(&arcade, "suggest").await]);
}

#[tokio::test(flavor = "multi_thread")]
async fn mastodon_py_uses_the_feed_through_a_gateway() {
    let arcade = Arcade::start(&[]).await;
    python("feed.py", &["mastodon"], &[&gateway_to(&arcade, "feed").await]);
}

#[tokio::test]
async fn the_limiter_web_page_works_in_a_browser_through_the_gateway() {
    let arcade = Arcade::start(&[]).await;
    client("limiter-page.mjs", &[&arcade.host("limiter")]);
}

#[tokio::test]
async fn the_kv_web_page_works_in_a_browser_through_the_gateway() {
    let arcade = Arcade::start(&[]).await;
    // The page is served before the nodes have found each other. Wait for them, because the script
    // expects that no command has failed.
    until("all nodes of kv see each other", async || is_kv_ready(&arcade).await).await;

    let port = arcade.ports.kv.to_string();
    if program("redis-cli", &["-p", &port, "SET", "greeting", "hello"]).is_some() {
        client("kv-page.mjs", &[&arcade.host("kv")]);
    }
}

/// Reads the next sample from the `kv` page's event stream, and returns whether all nodes are up
/// and can reach each other.
async fn is_kv_ready(arcade: &Arcade) -> bool {
    let mut events = arcade.request("kv", "GET /events").send().await.unwrap();
    let mut text = String::new();
    while !text.contains("event: sample") || !text.ends_with("\n\n") {
        text.push_str(&String::from_utf8_lossy(&events.chunk().await.unwrap().unwrap()));
    }

    let (_, sample) = text.rsplit_once("data: ").unwrap();
    let sample: Value = serde_json::from_str(sample.trim()).unwrap();
    let nodes = sample["nodes"].as_array().unwrap();
    let is_ready = |node: &Value| {
        let status = &node["status"];
        node["state"] == "up" && status["recovering"] == false && status["down"] == json!([])
    };
    !nodes.is_empty() && nodes.iter().all(is_ready)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_centrifuge_client_recovers_messages_through_a_gateway() {
    let arcade = Arcade::start(&[]).await;
    let url = gateway_to(&arcade, "chat").await;
    let ada = arcade.token("chat").await;

    let post = |line, body| ok(arcade.request("chat", line).bearer_auth(&ada).json(&body));
    let other = post("POST /accounts", json!({ "name": "p0" })).await;
    let group = post("POST /conversations", json!({ "title": "Group", "members": ["p0"] })).await;
    let [other, group] = [&other["token"], &group["id"]].map(|text| text.as_str().unwrap());

    client("chat.mjs", &[&url, &url, &ada, other, group]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_apprise_cli_sends_a_notification_through_a_gateway() {
    let arcade = Arcade::start(&[]).await;
    if has_python(&["apprise"]) {
        let url = gateway_to(&arcade, "notify").await + "/ada";
        let url = url.replace("http://", &format!("ntfy://ada:{PASSWORD}@"));
        program(
            "python3",
            &["-c", "from apprise.cli import main; main()", "-b", "Disk full", &url],
        );
        until("the message arrives", async || inbox(&arcade, "ada").await.contains("Disk full"))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn litmus_and_rclone_store_files_through_a_gateway() {
    let arcade = Arcade::start(&[]).await;
    let url = gateway_to(&arcade, "files").await + "/dav/";
    let home = arcade.path("");

    let in_home =
        |command: &[&str]| program("env", &[&["-C", home.to_str().unwrap()], command].concat());
    // litmus exits with an error if any of its tests fails, which fails this test.
    if installed("litmus") {
        in_home(&["litmus", &url, "ada", PASSWORD]);
    }

    if let Some(password) = program("rclone", &["obscure", PASSWORD]) {
        let server = format!(":webdav,url='{url}',user=ada,pass={}:copy", password.trim());
        in_home(&["rclone", "copy", "arcade/secrets", &server]);
        in_home(&["rclone", "check", "--download", "arcade/secrets", &server]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tus_uploads_a_video_that_plays_and_appears_in_the_feed() {
    let arcade = Arcade::start(&[]).await;
    let Some(mut clip) = arcade.clip().filter(|_| has_clients()) else { return };

    // Make the MP4 file larger with a 10 MB `free` box, which players skip. The upload script cuts
    // the connection after every 4 MB, and expects to do so at least twice.
    let path = arcade.path("large.mp4");
    let size = 10_000_000_u32;
    clip.extend([&size.to_be_bytes()[..], b"free", &vec![0; size as usize - 8]].concat());
    std::fs::write(&path, clip).unwrap();

    let url = gateway_to(&arcade, "video").await;
    let token = arcade.token("video").await;
    client("video-tus.mjs", &[&url, &token, path.to_str().unwrap()]);

    let token = arcade.token("feed").await;
    let posts = || ok(arcade.request("feed", "GET /api/v1/timelines/home").bearer_auth(&token));
    eventually("the feed has the video", async || posts().await.to_string().contains("Grüße"))
        .await;

    let newest = async || ok(arcade.request("video", "GET /videos")).await[0]["id"].take();
    until("the video is listed", async || newest().await != "sample").await;
    client("video-players.mjs", &[&url, newest().await.as_str().unwrap()]);
}

async fn inbox(arcade: &Arcade, user: &str) -> String {
    let request = arcade.request("notify", &format!("GET /{user}/json?poll=1&since=all"));
    request.basic_auth(user, Some(PASSWORD)).send().await.unwrap().text().await.unwrap()
}

#[tokio::test]
async fn a_chat_message_has_one_trace_id_in_the_gateway_chat_and_notify_logs() {
    let arcade = Arcade::start(&["--log-requests", "requests"]).await;
    let token = arcade.token("chat").await;
    arcade.create_chat_with_bob(&token).await;
    arcade.write_to_bob(&token, "Are you there?").await;

    let deliveries = async || {
        let request = arcade.request("notify", "GET /people/bob/deliveries");
        ok(request.basic_auth("bob", Some(PASSWORD))).await.to_string()
    };
    until("Bob has a push message", async || deliveries().await.contains("\"sent\"")).await;
    assert!(deliveries().await.contains("Are you there?"));

    // The client sent no trace header, so the gateway started the trace. Read its id from the
    // gateway's request log.
    let trace = |path: &str| {
        let requests = arcade.read("requests");
        let line = requests.lines().find(|line| line.contains(path))?;
        Some(serde_json::from_str::<Value>(line).ok()?["trace"].as_str()?.to_owned())
    };

    until("the gateway logs the WebSocket", async || trace("/websocket").is_some()).await;
    let id = trace("/websocket").unwrap();
    until("the gateway logs the call of notify", async || trace("/events") == Some(id.clone()))
        .await;

    for system in ["chat |", "notify |"] {
        let has_trace = |line: &str| line.trim_start().starts_with(system) && line.contains(&id);
        until(system, async || arcade.read("log").lines().any(has_trace)).await;
    }
}

#[tokio::test]
async fn stopping_a_system_from_the_web_page_leaves_the_others_working() {
    let arcade = Arcade::start(&[]).await;
    client("arcade.mjs", &[&arcade.program.url("/"), &arcade.secret("operator")]);
}
