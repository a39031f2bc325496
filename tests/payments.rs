//! Tests the guide's payment program. One test runs two processes, and kills one of them.
#![cfg(unix)]

use std::collections::HashMap;
use std::env;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use redis::Commands;

#[path = "../examples/payments.rs"]
mod program;

#[test]
#[ignore = "not a test: the process that another test starts"]
fn serve() {
    if env::var_os("LISTEN").is_some() {
        program::main().unwrap();
    }
}

/// A child process that is killed with `SIGKILL` when it is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// Starts the payment program. Returns the process, its URL, and its output, which has one line for
/// each run of the handler.
fn start(redis: &str) -> (Process, String, impl Iterator<Item = String> + use<>) {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["serve", "--ignored", "--nocapture"]).stdout(Stdio::piped());
    command.env("REDIS_URL", redis).env("LISTEN", "127.0.0.1:0");
    let mut process = Process(command.spawn().unwrap());
    let mut lines = BufReader::new(process.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    let url = lines.find_map(|line| Some(format!("{}/payments", line.split_once("ready on ")?.1)));
    (process, url.unwrap(), lines.filter(|line| line.contains("receipt")))
}

/// Pays `key` cents with the idempotency key `key`. After a failure, retries on the other process.
async fn pay(client: &reqwest::Client, urls: &[String; 2], first: usize, key: usize) -> String {
    for url in urls.iter().cycle().skip(first).take(100) {
        let request = client.post(url).bearer_auth("secret").header("idempotency-key", key);
        if let Ok(response) = request.body(key.to_string()).send().await
            && response.status() == 200
            && let Ok(text) = response.text().await
        {
            return text;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("no process accepted key {key}");
}

/// Starts a Redis server, waits until it is ready, and returns it with its URL.
fn start_redis(directory: &Path) -> Option<(Process, String)> {
    let mut server = Command::new("redis-server");
    server.args(["--port", "0", "--unixsocket", "socket"]).current_dir(directory);
    let Ok(server) = server.stdout(Stdio::null()).spawn().map(Process) else {
        assert!(env::var_os("CI").is_none(), "redis-server is missing");
        test_support::report_skipped_test("redis-server is missing");
        return None;
    };

    let url = format!("unix://{}/socket", directory.display());
    let began = Instant::now();
    let client = redis::Client::open(&*url).unwrap();
    while client.get_connection().is_err() {
        assert!(began.elapsed() < Duration::from_secs(20), "Redis did not start");
        thread::sleep(Duration::from_millis(10));
    }
    Some((server, url))
}

#[tokio::test]
async fn each_payment_happens_once_although_a_process_is_killed() {
    let directory = tempfile::tempdir().unwrap();
    let Some((_server, redis)) = start_redis(directory.path()) else { return };
    let mut database = redis::Client::open(&*redis).unwrap();

    let (victim, first, mut runs) = start(&redis);
    let (survivor, second, other_runs) = start(&redis);

    // Kill the first process at the worst moment: when it has committed a payment, but not yet
    // stored the response.
    let killer = thread::spawn(move || {
        runs.find(|line| line.rsplit(' ').next().unwrap().parse::<u32>().unwrap() >= 40);
        drop(victim);
    });

    let urls = [first, second];
    let connections = (0..20).map(async |connection| {
        let client = reqwest::Client::builder().timeout(Duration::from_secs(30)).build().unwrap();
        let mut answers = Vec::new();
        for key in (connection..1000).step_by(20).map(|request| request / 10) {
            // Always send key 80 to the `victim` process first. That process is only killed once it
            // handles payment number 40 or later, and the survivor might otherwise handle all of
            // those payments.
            let first = if key == 80 { 0 } else { connection % 2 };
            answers.push((key, pay(&client, &urls, first, key).await));
        }
        answers
    });
    let answers = join_all(connections).await.concat();
    assert!(killer.is_finished());
    drop(survivor);

    let payments: Vec<usize> = database.lrange("payments:ada", 0, -1).unwrap();
    assert_eq!((answers.len(), payments.len()), (1000, 100));
    let numbers: HashMap<_, _> = payments.into_iter().zip(1..).collect();
    for (key, answer) in answers {
        assert_eq!(answer, format!("payment {}\n", numbers[&key]));
    }
    assert!(other_runs.count() <= 100, "the layer let repeats run");
}

#[tokio::test]
async fn the_handler_prevents_a_double_payment_after_the_idempotency_record_is_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let Some((_server, redis)) = start_redis(directory.path()) else { return };
    let mut database = redis::Client::open(&*redis).unwrap();
    let (_process, url, _output) = start(&redis);
    let client = reqwest::Client::builder().timeout(Duration::from_secs(30)).build().unwrap();

    for (cents, status) in [("500", 200), ("900", 422), ("500", 200)] {
        let request = client.post(&url).bearer_auth("secret").header("idempotency-key", 1);
        assert_eq!(request.body(cents).send().await.unwrap().status(), status);

        let responses: Vec<String> = database.keys("idempotency:*").unwrap();
        database.del::<_, ()>(responses).unwrap();
    }

    let payments: Vec<u32> = database.lrange("payments:ada", 0, -1).unwrap();
    assert_eq!(payments, [500]);
}

#[tokio::test]
async fn a_wrong_token_is_refused_before_the_idempotency_layer() {
    let directory = tempfile::tempdir().unwrap();
    let Some((_server, redis)) = start_redis(directory.path()) else { return };
    let (_process, url, _output) = start(&redis);
    let client = reqwest::Client::builder().timeout(Duration::from_secs(30)).build().unwrap();

    // The request with the wrong token repeats the first request, but must not get the stored
    // response.
    for (token, status) in [("secret", 200), ("guess", 401)] {
        let request = client.post(&url).bearer_auth(token).header("idempotency-key", 1);
        assert_eq!(request.body("500").send().await.unwrap().status(), status);
    }

    // The idempotency layer does not look at a `GET`, but authentication must still apply. Status
    // 405 means that the request has passed all layers.
    for (token, status) in [("secret", 405), ("guess", 401)] {
        let request = client.get(&url).bearer_auth(token);
        assert_eq!(request.send().await.unwrap().status(), status);
    }
}

#[test]
fn the_guide_quotes_the_payments_example_exactly() {
    let (_, program) = include_str!("../examples/payments.rs").split_once("\n\n").unwrap();
    assert!(include_str!("../src/guide/payments.md").contains(&program.replace("pub(crate) ", "")));
}
