//! Measurements of one node's throughput and resource use. The timing measurements need
//! `VOUSSOIR_LONG`, a release build, and a quiet machine.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use common::db::sql;
use futures_util::{StreamExt, stream};
use testing::{Data, eventually, installed, is_long, ok, skip};
use tokio::time::sleep;

use crate::receiver::{Behavior, Receiver};
use crate::support::System;

const ROUND_TRIPS: &str = "db_round_trips_total";

async fn start_one_node(data: Data) -> (System, Receiver) {
    let receiver = Receiver::start(Behavior::Works).await;
    let options = ["--push-per-hour", "1000"];
    (System::start_one(data, &receiver.for_all_channels(), &options).await, receiver)
}

/// Sends `events` events, each of which causes three webhook calls and an in-app message. Waits
/// until `receiver` has got all the webhook calls.
async fn ship(system: &System, receiver: &Receiver, users: &[String], events: usize) {
    let before = receiver.log().ids.len();
    let send = async |order| {
        let mut event = system.shipped(order);
        event["person"] = users[order % users.len()].as_str().into();
        system.ok("POST /events", event).await;
    };
    stream::iter(0..events).for_each_concurrent(64, send).await;
    receiver.wait_for(before + 3 * events).await;
}

#[tokio::test]
async fn under_load_an_event_averages_at_most_15_round_trips_to_postgres() {
    let data = Data::new();
    if data.postgres().is_none() {
        return skip("run it with .ci/with-servers");
    }
    let (system, receiver) = start_one_node(data).await;

    // Measure the round trips of several events, and use the lowest result. The metric also counts
    // polls and health checks, and a slower machine adds more of those.
    let mut alone = Vec::new();
    while alone.len() < 10 || (alone.len() < 200 && alone.iter().all(|count| *count > 15)) {
        let order = alone.len() + 1;
        let before = system.metric(ROUND_TRIPS).await;
        ok(system
            .request("POST /events")
            .header("idempotency-key", order)
            .json(&system.shipped(order)))
        .await;
        eventually("it is sent", async || {
            system.metric("notify_deliveries_total").await == 4 * order
        })
        .await;
        alone.push(system.metric(ROUND_TRIPS).await - before);
    }
    alone.sort_unstable();

    let events = if is_long() { 2000 } else { 200 };
    let users = system.add_users(20).await;
    let before = system.metric(ROUND_TRIPS).await;
    ship(&system, &receiver, &users, events).await;
    system.settle().await;
    let under_load = (system.metric(ROUND_TRIPS).await - before) as f64 / events as f64;

    println!("round trips of an event alone: {alone:?}; under load: {under_load:.1}");
    assert!(alone[0] <= 15 && under_load <= 15.0);
    if is_long() {
        assert!(alone[alone.len() / 2] <= 15);
    } else {
        skip("the limit on the median needs VOUSSOIR_LONG=1");
    }
}

#[tokio::test]
async fn idle_streams_cause_few_queries() {
    // With `VOUSSOIR_LONG=1`, wait 30 s, which is enough for the streams to recheck their
    // credentials and send a keepalive.
    let (count, seconds, most) = if is_long() { (2000, 30, 40.0) } else { (150, 3, 100.0) };
    let system = System::start_one(Data::new(), "", &[]).await;

    let mut streams = Vec::new();
    for user in 0..count / 10 {
        let token = system.add_account(&format!("u{user}"), "user").await;
        for _ in 0..10 {
            let request = system.anonymous(&format!("GET /u{user}/json")).bearer_auth(&token);
            streams.push(request.send().await.unwrap().error_for_status().unwrap());
        }
    }
    eventually("each stream has read its inbox", async || {
        let before = system.metric(ROUND_TRIPS).await;
        sleep(Duration::from_millis(200)).await;
        system.metric(ROUND_TRIPS).await - before < 30
    })
    .await;

    let start = Instant::now();
    let cpu_before = system.nodes[0].cpu();
    let before = system.metric(ROUND_TRIPS).await;
    sleep(Duration::from_secs(seconds)).await;
    let queries =
        (system.metric(ROUND_TRIPS).await - before) as f64 / start.elapsed().as_secs_f64();
    let cores = system.nodes[0].cpu().saturating_sub(cpu_before).div_duration_f64(start.elapsed());

    println!("{count} idle streams: {cores:.3} cores, {queries:.0} round trips per second");
    // The limit leaves room for polling the job queues, which takes up to 25 round trips per second
    // even without streams.
    assert!(queries < most);
    if is_long() {
        assert!(cores < 0.05);
    } else {
        skip("the limit on CPU time needs VOUSSOIR_LONG=1");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_sends_at_least_1000_deliveries_per_second() {
    if !is_long() {
        return skip("a benchmark, only with VOUSSOIR_LONG");
    }
    let events = 3000;
    let (system, receiver) = start_one_node(Data::new()).await;
    let users = system.add_users(1000).await;

    let mut best: f64 = 0.0;
    for _ in 0..5 {
        let start = Instant::now();
        let cpu_before = system.nodes[0].cpu();
        ship(&system, &receiver, &users, events).await;

        let cpu = system.nodes[0].cpu().saturating_sub(cpu_before);
        let [rate, per_cpu] =
            [start.elapsed(), cpu].map(|time| 3.0 * events as f64 / time.as_secs_f64());
        println!("{rate:.0} deliveries per second, {per_cpu:.0} per CPU second of the node");
        best = best.max(rate);
    }
    assert!(best >= 1000.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_million_queued_messages_stays_below_200_mb() {
    if !is_long() {
        return skip("a benchmark, only with VOUSSOIR_LONG");
    }
    let (mut system, receiver) = start_one_node(Data::new()).await;

    // Insert the messages directly into the database, because a million requests would take
    // minutes.
    system.nodes[0].kill();
    let db = system.db().await.with_timeout(Duration::from_secs(600));
    let deliveries = sql!(
        "with recursive numbers(n) as
             (select 1 union all select n + 1 from numbers where n < 1000000)
         insert into deliveries(id, channel, recipient, type, priority, title, text, tags, at)
         select 'e' || (10000000 + n) || '-sms', 'sms', :user, 'shipped', 3, '',
             'Order ' || n, '', 9000000000000
         from numbers",
        user = system.user
    );
    let jobs = sql!(
        "insert into jobs(id, queue, payload, due)
         select id, 'sms', '\"' || id || '\"', 0 from deliveries"
    );
    db.execute(deliveries).await.unwrap();
    db.execute(jobs).await.unwrap();
    system.nodes[0].restart();

    let start = Instant::now();
    receiver.wait_for(30_000).await;
    let rate = 30_000.0 / start.elapsed().as_secs_f64();
    let megabytes = system.nodes[0].peak_memory() / 1_000_000;
    println!("with a million queued: {rate:.0} deliveries per second, {megabytes} MB");
    assert!(megabytes < 200);
}

/// Compares notify with ntfy. Both store each message in SQLite before they answer, but notify also
/// checks a token, and sends a push message to a demo provider.
#[tokio::test(flavor = "multi_thread")]
async fn measures_publishes_per_cpu_second_against_ntfy() {
    const MESSAGES: usize = 4000;
    if !is_long() {
        return skip("a benchmark, only with VOUSSOIR_LONG");
    }
    if !installed("ntfy") {
        return;
    }
    let providers = "[[provider]]\nname = 'push'\nchannel = 'push'\nurl = 'demo:'";
    let system = System::start_one(Data::local(), providers, &["--push-per-hour", "1000"]).await;
    let topics = system.add_users(1000).await;

    let directory = Data::local();
    let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let mut ntfy = Command::new("ntfy")
        .args(["serve", "--listen-http", &address.to_string()])
        .args(["--visitor-request-limit-exempt-hosts", "127.0.0.1", "--cache-file"])
        .arg(directory.directory().join("cache.db"))
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let client = reqwest::Client::new();
    let is_up = async || client.get(format!("http://{address}/v1/health")).send().await.is_ok();
    eventually("ntfy listens", is_up).await;

    let publish = async |is_ours: bool, number: usize| {
        let topic = &topics[number % topics.len()];
        let request = if is_ours {
            system.request(&format!("POST /{topic}"))
        } else {
            client.post(format!("http://{address}/{topic}"))
        };
        ok(request.header("title", "Backup").body("The backup is done")).await;
    };
    for _ in 0..3 {
        for (name, process) in [("notify", system.nodes[0].id()), ("ntfy", ntfy.id())] {
            let before = cpu_seconds(process);
            stream::iter(0..MESSAGES)
                .for_each_concurrent(16, |n| publish(name == "notify", n))
                .await;
            system.settle().await;
            println!(
                "{name}: {:.0} publishes per CPU second",
                MESSAGES as f64 / (cpu_seconds(process) - before)
            );
        }
    }

    ntfy.kill().unwrap();
    ntfy.wait().unwrap();
    assert_eq!(system.metric("notify_deliveries_total").await, 2 * 3 * MESSAGES);
}

fn cpu_seconds(process: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap();
    let ticks = stat.rsplit(") ").next().unwrap().split(' ').skip(11).take(2);
    ticks.map(|ticks| ticks.parse::<f64>().unwrap()).sum::<f64>() / 100.0
}
