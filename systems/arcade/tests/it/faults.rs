//! Tests how the arcade handles crashes, ports that are in use, and unauthorized clients.

use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::json;
use testing::{Data, answer, eventually, ok, status, until};
use tokio::time::timeout;

use crate::support::{ARCADE, Arcade, Ports, SYSTEMS};
use crate::usage::{family, runs};

#[tokio::test]
async fn each_system_can_be_stopped_and_restarted_while_the_other_systems_keep_responding() {
    let arcade = Arcade::start(&[]).await;
    let processes = family(arcade.program.id());

    for stopped in SYSTEMS {
        arcade.press(&format!("{stopped}/stop")).await;
        for name in SYSTEMS {
            assert_eq!(arcade.answers(name).await, name != stopped, "{name} without {stopped}");
        }

        // Press Start twice concurrently, as two users might. This must start only one process.
        let button = format!("{stopped}/start");
        join_all([arcade.press(&button), arcade.press(&button)]).await;
        arcade.until_all_answer().await;
    }

    let restarted = family(arcade.program.id());
    assert_eq!(restarted.len(), processes.len());

    arcade.program.signal("-TERM");
    eventually("the arcade ends", async || !runs(arcade.program.id())).await;
    assert!(!restarted.into_iter().any(runs));
}

#[tokio::test]
async fn a_crash_affects_only_one_system_and_no_process_outlives_the_arcade() {
    let mut arcade = Arcade::start(&[]).await;
    let shorten = arcade.request("shortener", "POST /shorten");
    let link = ok(shorten.json(&json!({ "url": "https://example.com/" }))).await;

    let second = Command::new(ARCADE).arg("--data").arg(arcade.path("")).output().unwrap();
    assert!(String::from_utf8_lossy(&second.stderr).contains("another arcade runs in it"));

    let process = arcade.state("shortener").await["process"].to_string();
    assert!(Command::new("kill").args(["-KILL", &process]).status().unwrap().success());
    until("the crash is shown", async || arcade.state("shortener").await["state"] == "failed")
        .await;

    // The arcade must deregister the crashed system from the gateway, instead of waiting 15 s for
    // the registration to expire. Otherwise, any program that took over the port would receive the
    // system's requests.
    let is_gone = async || {
        let upstreams = ok(arcade.http.get(arcade.console("/upstreams"))).await;
        upstreams.as_array().unwrap().iter().all(|upstream| upstream["cluster"] != "shortener")
    };
    timeout(Duration::from_secs(10), until("it is deregistered", is_gone)).await.unwrap();

    for name in SYSTEMS {
        assert_eq!(arcade.answers(name).await, *name != "shortener", "{name}");
    }

    let processes = family(arcade.program.id());
    arcade.program.kill();
    eventually("all processes end", async || !processes.iter().copied().any(runs)).await;

    arcade.program.restart();
    arcade.until_all_answer().await;
    let visit = format!("GET /{}", link["code"].as_str().unwrap());
    assert_eq!(status(arcade.request("shortener", &visit)).await, 302);
    arcade.token("chat").await;
}

#[tokio::test]
async fn unauthorized_clients_cannot_stop_a_system_or_join_its_cluster() {
    let arcade = Arcade::start(&[]).await;
    let operator = arcade.secret("operator");
    let of_feed = arcade.secret("register-feed");

    for path in ["/systems/chat/stop", "/systems/chat/start", "/systems/chat/ticket", "/traffic"] {
        let request = || arcade.http.post(arcade.program.url(path));
        for request in [
            request(),
            request().bearer_auth(&of_feed),
            request().bearer_auth(arcade.token("chat").await),
            request().bearer_auth(&operator).header("origin", arcade.host("feed")),
            request().bearer_auth(&operator).header("host", "evil.example"),
        ] {
            assert_eq!(status(request).await, 403, "{path}");
        }
    }

    for cluster in ["chat", "arcade"] {
        for token in ["", &of_feed, &operator] {
            let request = arcade.http.put(arcade.console(&format!("/services/{cluster}/evil")));
            assert_eq!(status(request.bearer_auth(token).json(&json!({ "port": 1 }))).await, 401);
        }
    }

    assert!(arcade.answers("chat").await);
    for process in family(arcade.program.id()) {
        let command_line = std::fs::read_to_string(format!("/proc/{process}/cmdline")).unwrap();
        assert!(!command_line.contains(&of_feed) && !command_line.contains(&operator));
    }

    let unknown = arcade.http.post(arcade.program.url("/systems/mail/stop"));
    let (status, problem) = answer(unknown.bearer_auth(&operator)).await;
    assert!(status == 404 && problem.to_string().contains("one of shortener"), "{problem}");
}

/// Runs an arcade with `option` set to `value`, expects it to fail, and returns its error message.
fn error_with(option: &str, value: &str) -> String {
    let data = Data::local();
    let mut options = Ports::free().options();
    options.push("--listen=127.0.0.1:0".to_owned());
    options.retain(|other| !other.starts_with(option));

    let mut command = Command::new(ARCADE);
    let output =
        command.args(data.options()).args(options).arg(format!("{option}={value}")).output();
    let (status, log) =
        output.map(|it| (it.status, String::from_utf8(it.stderr).unwrap())).unwrap();

    assert!(!status.success());
    log.lines().find(|line| line.starts_with("error: ")).unwrap().to_owned()
}

#[test]
fn a_port_conflict_error_names_the_system_and_the_option() {
    let used = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = used.local_addr().unwrap().to_string();
    for (system, option) in [
        ("gateway", "--listen"),
        ("gateway", "--console"),
        ("suggest", "--set=suggest.listen"),
        ("limiter", "--set=limiter.resp"),
    ] {
        let error = error_with(option, &address);
        assert!(error.contains(&format!("start {system}: cannot listen on {address}")), "{error}");
        assert!(error.contains(&option.replace('=', " ")), "{error}");
    }
}

#[test]
fn the_error_for_a_kv_node_port_conflict_suggests_setting_kv_resp_and_kv_data() {
    let first = Ports::free().kv;
    let _used = TcpListener::bind(("127.0.0.1", first + 2)).unwrap();
    let error = error_with("--set=kv.resp", &format!("127.0.0.1:{first}"));
    assert!(error.contains("--set kv.resp") && error.contains("--set kv.data"), "{error}");
}

#[test]
fn invalid_options_are_explained() {
    assert!(error_with("--listen", "0.0.0.0:0").contains("loopback"));
    assert!(error_with("--set=mail.limit", "1/s").contains("unknown system `mail`"));
    assert!(error_with("--set=chat.colour", "red").contains("start chat: unexpected argument"));
}
