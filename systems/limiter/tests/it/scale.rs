//! The benchmark for the README. It prints its measurements, and only runs with `VOUSSOIR_LONG=1`.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use testing::is_long;

use crate::node::{Node, rules};
use crate::servers::Server;

const THROTTLE: &str = "-r 100000 CL.THROTTLE key:__rand_int__ 99 100 60";

const REQUESTS: u32 = 100_000;
const TIME: Duration = Duration::from_secs(4);

#[tokio::test(flavor = "multi_thread")]
async fn benchmark_throughput_and_latency_including_redis_outages() {
    if !is_long() {
        return testing::skip("set VOUSSOIR_LONG=1");
    }

    let Some(redis) = Server::redis().await else { return };
    for (place, options) in [("memory", String::new()), ("Redis", redis.options())] {
        let node = Node::start(&rules(&[]), &options).await;
        for (clients, command) in [(10, "PING"), (10, THROTTLE), (50, "PING"), (50, THROTTLE)] {
            let cpu = node.program.cpu();
            let cpu_of_redis = seconds_used(&redis);
            let arguments = format!("--csv -n {REQUESTS} -c {clients} {command}");
            let csv = benchmark(&node, &arguments).output().unwrap().stdout;
            let csv = String::from_utf8(csv).unwrap().replace('"', "");
            let row: Vec<_> = csv.lines().last().unwrap().split(',').collect();

            let cores = |seconds| seconds * 1e6 / f64::from(REQUESTS);
            let of_node = cores(node.program.cpu().saturating_sub(cpu).as_secs_f64());
            let of_redis = cores(seconds_used(&redis) - cpu_of_redis);
            print!("{place}, {clients} clients, {:.11}: {}/s, P99 {} ms; ", row[0], row[1], row[6]);
            println!("a million per second need {of_node:.1} cores, and {of_redis:.1} for Redis");
        }
    }

    for is_overloaded in [false, true] {
        for redis in ["not used", "healthy", "killed", "frozen", "40 ms slow", "200 ms slow"] {
            outage(redis, is_overloaded).await;
        }
    }
}

/// Measures the latency of `/check` while Redis is in the given `state`. There are three rules and
/// 10 clients, and each client's limit is 20 requests.
async fn outage(state: &str, is_overloaded: bool) {
    let redis = Server::redis().await.unwrap();
    let address = match state.strip_suffix(" ms slow") {
        Some(millis) => redis.slowed(Duration::from_millis(millis.parse().unwrap())).await,
        None => redis.address.clone(),
    };
    let options =
        if state == "not used" { String::new() } else { format!("--redis redis://{address}") };
    let node = Node::start(&rules(&["1000/s", "20/day", "sliding 9000/min"]), &options).await;

    let mut flood = benchmark(&node, &format!("-l -c 500 {THROTTLE}"));
    let flood = is_overloaded.then(|| flood.stdout(Stdio::null()).spawn().unwrap());
    join_all((0..10).map(|_| node.allows(99))).await;

    match state {
        "killed" => redis.signal("-KILL"),
        "frozen" => redis.signal("-STOP"),
        _ => {}
    }

    let start = Instant::now();
    let clients = (0..10).map(async |client| {
        let mut answers = Vec::new();
        while start.elapsed() < TIME {
            let sent = Instant::now();
            answers.push((node.allows(client).await, sent.elapsed()));
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        answers
    });
    let mut answers = join_all(clients).await.concat();

    if let Some(mut flood) = flood {
        let _ = (flood.kill(), flood.wait());
    }

    answers.sort_by_key(|(_, time)| *time);
    let all = answers.len();
    let allowed = answers.iter().filter(|it| it.0).count();
    let p99 = answers[all * 99 / 100].1;
    let longest = answers[all - 1].1;
    print!("Redis {state}{}: ", if is_overloaded { ", node overloaded" } else { "" });
    println!("P99 {p99:.1?}, longest {longest:.1?}, {allowed} of {all} allowed (limit: 200)");
}

fn benchmark(node: &Node, arguments: &str) -> Command {
    let mut command = Command::new("redis-benchmark");
    command.args(["-p", &node.resp]).args(arguments.split(' ')).stderr(Stdio::null());
    command
}

fn seconds_used(redis: &Server) -> f64 {
    let mut client = redis::Client::open(format!("redis://{}", redis.address)).unwrap();
    let info: redis::InfoDict = redis::cmd("INFO").query(&mut client).unwrap();
    ["used_cpu_sys", "used_cpu_user"].iter().map(|name| info.get::<f64>(name).unwrap()).sum()
}
