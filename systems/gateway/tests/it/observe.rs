//! Helpers that read what a gateway reports in its console and metrics, and that run it as a
//! separate process.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use gateway::Gateway;
use serde_json::Value;

use crate::support::{
    Answer, console, console_request, full, read, request, send_from, send_to_console,
};

/// Waits until the request with this id has ended, and returns what the console knows about it.
pub(crate) async fn why(gateway: &Gateway, id: &str) -> Value {
    let ask = || {
        let token = format!("Bearer {}", gateway.console_token());
        let request = console_request("GET", &format!("/requests/{id}"));
        send_to_console(gateway, request.header("authorization", token))
    };
    testing::until(id, || async { ask().await.status == 200 }).await;
    serde_json::from_str::<Value>(&ask().await.body).unwrap()[0].take()
}

#[track_caller]
pub(crate) fn assert_fields(entry: &Value, expected: &Value) {
    for (field, value) in expected.as_object().unwrap() {
        assert_eq!(entry[field], *value, "{field} in {entry}");
    }
}

/// Waits until the metrics contain this line.
pub(crate) async fn until_metric(gateway: &Gateway, line: &str) {
    let has_line =
        || async { console(gateway, "/metrics").await.body.lines().any(|it| it == line) };
    testing::until(line, has_line).await;
}

/// Returns the value of a metric that is a whole number.
pub(crate) async fn metric(gateway: &Gateway, name: &str) -> u64 {
    let text = console(gateway, "/metrics").await.body;
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).expect(name)
}

/// A gateway that runs as a child process. At startup, we read its output only until it has printed
/// its addresses.
pub(crate) struct Process {
    pub(crate) child: Child,
    pub(crate) address: SocketAddr,
    pub(crate) console: SocketAddr,
}

impl Process {
    /// Starts the gateway in `directory`, with one upstream. `wrapper` is an optional command, such
    /// as `unshare`, that runs the gateway.
    pub(crate) fn start(
        wrapper: &[&str],
        directory: &Path,
        options: &str,
        upstream: impl std::fmt::Display,
    ) -> Self {
        let config = format!("{options}\n[[upstream]]\nid = 'a'\nurl = 'http://{upstream}'");
        Self::with_config(wrapper, directory, &config)
    }

    /// Like [`start`](Self::start), but adds no upstream, so `options` must define the upstreams.
    pub(crate) fn with_config(wrapper: &[&str], directory: &Path, options: &str) -> Self {
        let config = format!("console.listen = '127.0.0.1:0'\nlimit.enabled = false\n{options}");
        std::fs::write(directory.join("gateway.toml"), config).unwrap();

        let mut child = Command::new("env")
            .args(wrapper)
            .arg(testing::executable(env!("CARGO_BIN_EXE_gateway")))
            .args("--config gateway.toml --listen 127.0.0.1:0 --workers 1".split(' '))
            .current_dir(directory)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();

        let lines = BufReader::with_capacity(1, child.stdout.as_mut().unwrap()).lines();
        let mut addresses = lines.filter_map(|line| line.unwrap().split('/').nth(2)?.parse().ok());
        let address = addresses.next().unwrap();
        let console = addresses.next().unwrap();
        Self { child, address, console }
    }

    pub(crate) async fn get(&self, path: &str) -> Answer {
        read(send_from([127, 0, 0, 1], self.address, request(path).body(full("")).unwrap()).await)
            .await
    }

    pub(crate) async fn metric(&self, name: &str) -> f64 {
        let request = console_request("GET", "/metrics").body(full("")).unwrap();
        let text = read(send_from([127, 0, 0, 1], self.console, request).await).await.body;
        text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).expect(name)
    }

    pub(crate) fn terminate(&self) {
        assert!(Command::new("kill").arg(self.child.id().to_string()).status().unwrap().success());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = (self.child.kill(), self.child.wait());
    }
}
