//! The benchmarks of the README. They print their measurements, and fail if a message is missing or
//! a socket closes, but not if the server is slow.
//!
//! Without `VOUSSOIR_LONG`, they run briefly with few sockets.

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use testing::{Data, is_long};
use tokio::time::{sleep, sleep_until, timeout};

use crate::socket::Socket;
use crate::support::{group, start, users};

fn size<T>(long: T, brief: T) -> T {
    rlimit::increase_nofile_limit(u64::MAX).unwrap();
    if is_long() { long } else { brief }
}

#[tokio::test(flavor = "multi_thread")]
async fn latency_in_large_groups() {
    let (members, seconds) = size((500, 30), (10, 1));
    let node = start(&Data::new(), &[]);
    let all = users(&node, 0..2 * members).await;
    let zero = Instant::now();

    let mut readers = Vec::new();
    let mut writers = Vec::new();
    for members in all.chunks(members) {
        let id = group(&node, members).await;
        for user in members {
            let socket = Socket::subscribed(&node, user, &id).await;
            readers.push(tokio::spawn(latencies(socket, 10 * seconds, zero)));
        }
        for user in &members[..10] {
            writers.push((Socket::of(&node, user).await, id.clone()));
        }
    }

    let start = Instant::now();
    let cpu = node.cpu();
    for (index, (mut socket, id)) in (0..).zip(writers) {
        tokio::spawn(async move {
            for second in 0..seconds {
                // Send the planned time as the text, and measure latency from there. Otherwise, a
                // writer that falls behind would hide the delay (coordinated omission).
                let planned = start + Duration::from_millis(1000 * second + 50 * index);
                sleep_until(planned.into()).await;
                socket.say(&id, &format!("{:<100}", (planned - zero).as_micros())).await;
            }
        });
    }

    let mut times = try_join_all(readers).await.unwrap().concat();
    times.sort();
    let [median, p99] = [50, 99].map(|percent| times[times.len() * percent / 100]);
    let cores = node.cpu().saturating_sub(cpu).div_duration_f64(start.elapsed());
    let sockets = all.len();
    let deliveries = times.len();
    println!(
        "{sockets} sockets, {deliveries} deliveries: \
         median {median:.1?}, P99 {p99:.1?}, {cores:.2} cores"
    );
}

async fn latencies(mut socket: Socket, messages: u64, zero: Instant) -> Vec<Duration> {
    let mut times = Vec::new();
    for offset in 1..=messages {
        let message = socket.push().await["pub"].take();
        assert_eq!(message["offset"], offset);
        let planned = message["data"]["text"].as_str().unwrap().trim().parse().unwrap();
        times.push((zero + Duration::from_micros(planned)).elapsed());
    }
    tokio::spawn(async move { socket.run().await });
    times
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_of_idle_sockets() {
    let (count, idle) = size((1000, Duration::from_secs(30)), (2, Duration::from_millis(100)));
    let node = start(&Data::new(), &[]);

    let mut sockets = Vec::new();
    for pair in users(&node, 0..count).await.chunks(2) {
        let id = group(&node, pair).await;
        for user in pair.iter().cycle().take(20) {
            let socket =
                timeout(Duration::from_secs(60), Socket::subscribed(&node, user, &id)).await;
            let mut socket = socket.expect("`ulimit -Hn` is at least 20,000");
            sockets.push(tokio::spawn(async move { socket.run().await }));
        }
    }

    let cpu = node.cpu();
    sleep(idle).await;
    assert!(sockets.iter().all(|socket| !socket.is_finished()));

    let cores = node.cpu().saturating_sub(cpu).div_duration_f64(idle);
    println!(
        "{} idle sockets: {} MB, {cores:.2} cores",
        sockets.len(),
        node.peak_memory() / 1_000_000
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn message_throughput_between_pairs_of_users() {
    let (pairs, each) = size((100, 300), (2, 5));
    let node = start(&Data::new(), &[]);

    let mut talks = Vec::new();
    for pair in users(&node, 0..2 * pairs).await.chunks(2) {
        let id = group(&node, pair).await;
        let mut writer = Socket::subscribed(&node, &pair[0], &id).await;
        let mut reader = Socket::subscribed(&node, &pair[1], &id).await;
        talks.push(async move {
            let mut slowest = Duration::ZERO;
            for text in (0..each).map(|number| format!("{number:<100}")) {
                let start = Instant::now();
                let reply = writer.say(&id, &text).await;
                assert!(reply["offset"].is_u64(), "{reply}");
                assert_eq!(reader.text().await, text);
                slowest = slowest.max(start.elapsed());
            }
            slowest
        });
    }

    let start = Instant::now();
    let cpu = node.cpu();
    let messages = (pairs * each) as f64;
    let slowest = try_join_all(talks.into_iter().map(tokio::spawn)).await.unwrap();
    let slowest = slowest.into_iter().max().unwrap();

    let [rate, per_core] =
        [start.elapsed(), node.cpu().saturating_sub(cpu)].map(|time| messages / time.as_secs_f64());
    let machines = 50e9 / 86_400.0 / rate;
    println!(
        "{rate:.0} messages per second, {per_core:.0} per core, the slowest in {slowest:.1?}: \
         {machines:.0} such machines for 50 billion per day"
    );
}

/// Measures how many hints (the notifications that nodes broadcast about changes) a node reads per
/// CPU second. Each node has to read the hints of all other nodes, even if it has no sockets.
#[cfg(feature = "redis")]
#[tokio::test]
async fn throughput_of_reading_change_notifications_from_other_nodes() {
    use futures_util::{StreamExt, stream};
    use serde_json::json;

    let Ok(redis) = std::env::var("TEST_REDIS") else {
        return testing::skip("run it with .ci/with-servers");
    };

    let data = Data::new();
    let node = start(&data, &[]);
    let hints = size(100_000, 100);
    let (id, [ada, bob]) = crate::support::new_group(&node).await;

    // The last hint will say that Bob is online, so that Ada can see when the node has read all
    // hints. Bob has to write a message first, or his presence would be hidden from her.
    let mut writer = Socket::of(&node, &bob).await;
    writer.say(&id, "hello").await;
    writer.send("leave").await;
    writer.closed().await;
    let mut socket = Socket::of(&node, &ada).await;

    let epoch = crate::support::database(&data).await.identity().epoch;
    // Publish directly to Redis, because a `Broadcast` would merge the identical hints.
    let redis =
        common::limits::connect(&redis).await.unwrap().with_timeout(Duration::from_secs(20));
    let channel = format!("broadcast:chat:{epoch}");
    let tell = async |hint| {
        let message = json!({ "node": 7, "lost": false, "hints": [hint] }).to_string();
        redis.publish(&channel, message.as_bytes()).await.unwrap();
    };

    let cpu = node.cpu();
    let changes =
        stream::iter(0..hints).for_each_concurrent(32, |_| tell(json!({ "Changed": id })));
    tokio::select! {
        () = changes => {}
        code = socket.run() => panic!("closed with {code}"),
    }
    tell(json!({ "Presence": { "Online": "p1" } })).await;
    while socket.call("presence_stats", &id, json!({})).await["num_users"] != 2 {
        sleep(Duration::from_millis(50)).await;
    }

    let per_core = f64::from(hints) / node.cpu().saturating_sub(cpu).as_secs_f64();
    println!("{per_core:.0} hints per second and core");
}
