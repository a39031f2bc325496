//! Tests nodes that share Redis while things go wrong: clock skew, crashes, and Redis outages.

use std::time::{Duration, Instant, UNIX_EPOCH};

use futures_util::future::join_all;
use testing::{FakeClock, is_long, until};

use crate::node::{Node, allowed, rules};
use crate::servers::Server;

/// A naive Lua token bucket for 100 requests per day, for comparison. It takes the time from its
/// caller, so it is affected by clock skew.
const NAIVE: &str = "
local state, now = redis.call('HMGET', KEYS[1], 'tokens', 'time'), tonumber(ARGV[1])
local tokens = math.min(100, (state[1] or 100) + math.max(0, now - (state[2] or now)) * 100 / 86400)
local allowed = tokens >= 1 and 1 or 0
redis.call('HSET', KEYS[1], 'tokens', tokens - allowed, 'time', now)
return allowed";

/// Sends a check for `client`. Returns whether it is allowed, and the node's clock in Unix seconds.
async fn ask(node: &Node, client: u8) -> (bool, u64) {
    let answer = node.question(client, "/").send().await.unwrap();
    let time = httpdate::parse_http_date(answer.headers()["date"].to_str().unwrap()).unwrap();
    (answer.status() == 200, time.duration_since(UNIX_EPOCH).unwrap().as_secs())
}

#[tokio::test]
async fn two_nodes_allow_exactly_the_limit_despite_clock_skew() {
    let (Some(redis), Some(clock)) = (Server::redis().await, FakeClock::new("+0")) else { return };
    let file = rules(&["100/day"]);
    let options = redis.options();
    let ahead = Node::start_with(Some(&clock), &file, &options).await;
    let nodes = [Node::start(&file, &options).await, ahead];

    let client = redis::Client::open(format!("redis://{}", redis.address)).unwrap();
    let script = redis::Script::new(NAIVE);
    let mut connection = client.get_connection().unwrap();

    for (client, seconds) in [(1, 0), (2, 30), (3, 365 * 86_400)] {
        clock.set(&format!("+{seconds}"));
        let mut ours = 0;
        let mut naive = 0;
        for node in nodes.iter().cycle().take(400) {
            let (is_allowed, time) = ask(node, client).await;
            ours += u32::from(is_allowed);
            naive += script.key(client).arg(time).invoke::<u32>(&mut connection).unwrap();
        }

        println!("clocks {seconds} s apart: ours admits {ours} of 400, the naive script {naive}");
        assert_eq!(ours, 100);
        // The naive script allows exactly 100 if the clocks agree, and more if they do not.
        assert_eq!(naive.cmp(&100), seconds.cmp(&0));
        assert_eq!(allowed(&nodes, 10 + client, 200).await, 100, "with concurrent requests");
    }

    let replies =
        nodes.iter().cycle().take(20).map(|node| node.throttle::<[i64; 5]>("ada 6 1 3600"));
    assert_eq!(replies.filter(|reply| matches!(reply, Ok([0, ..]))).count(), 7);
}

#[tokio::test]
async fn counts_in_redis_survive_when_a_node_is_killed() {
    let Some(redis) = Server::redis().await else { return };
    let file = rules(&["100/day"]);
    // Each new node gets 60 requests, and the three nodes together allow only the limit of 100.
    for expected in [60, 40, 0] {
        let mut nodes = [Node::start(&file, &redis.options()).await];
        assert_eq!(allowed(&nodes, 1, 60).await, expected);
        nodes[0].program.kill();
    }
}

/// This test uses a generous timeout of 2 s. The `scale` benchmark measures the delays with the
/// default of 50 ms, which needs a quiet machine.
#[tokio::test(flavor = "multi_thread")]
async fn in_a_redis_outage_the_when_down_option_decides_after_at_most_one_timeout() {
    const TIMEOUT: Duration = Duration::from_secs(2);
    let faults: &[_] = if is_long() { &["-KILL", "-STOP", "slow"] } else { &["-STOP"] };
    for &fault in faults {
        let Some(redis) = Server::redis().await else { return };
        let address = redis.slowed(2 * TIMEOUT * u32::from(fault == "slow")).await;

        // Start the nodes one after another, because starting a node blocks this task. If the
        // starts were interleaved, our connection to an already running node could sit idle for so
        // long that the node closes it.
        let mut cases = Vec::new();
        for (choice, expected) in [("allow", 30), ("deny", 0), ("local:2", 10), ("local:1", 20)] {
            let options =
                format!("--redis redis://{address} --redis-timeout 2s --when-down {choice}");
            let file = rules(&["10/day", "log 50/day", "90/day"]);
            let nodes = [Node::start(&file, &options).await, Node::start(&file, &options).await];
            cases.push((nodes, expected));
        }

        if fault != "slow" {
            redis.signal(fault);
        }

        join_all(cases.iter().map(async |(nodes, expected)| {
            let start = Instant::now();
            nodes[0].allows(1).await;
            assert!(start.elapsed() < 2 * TIMEOUT, "{fault}: {:?}", start.elapsed());
            assert_eq!(allowed(nodes, 2, 30).await, *expected, "{fault}");

            let next = nodes[0].question(2, "/").send().await.unwrap();
            let is_closed = *expected == 0;
            assert_eq!(next.status() == 503, is_closed, "{fault}");
            assert_eq!(next.headers().contains_key("ratelimit"), !is_closed, "{fault}");
            assert_eq!(nodes[0].throttle::<()>("ada 0 1 60").is_err(), is_closed, "{fault}");
        }))
        .await;

        if fault == "-STOP" {
            redis.signal("-CONT");
            until("a node with `deny` uses Redis again", || cases[1].0[0].allows(3)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_commands_wait_for_a_slow_redis_concurrently() {
    const DELAY: Duration = Duration::from_secs(2);
    let Some(redis) = Server::redis().await else { return };
    let options = redis.options().replace(&redis.address, &redis.slowed(DELAY).await);
    let node = Node::start(&rules(&[]), &options).await;
    let mut pipeline = redis::pipe();

    // Run one command first, so that Redis has loaded the script before the measurement starts.
    node.throttle::<()>("ada 0 1 60").unwrap();
    for caller in 0..100 {
        pipeline.cmd("CL.THROTTLE").arg((caller, 99, 1, 3600, caller));
    }

    let start = Instant::now();
    let replies: Vec<[i64; 5]> = pipeline.query(&mut node.connection()).unwrap();
    assert!(start.elapsed() < 2 * DELAY);
    assert!(replies.iter().map(|it| 100 - it[2]).eq(0..100));
}

/// Redis is paused while the burst is sent, so the whole burst arrives before the other
/// connection's command. The burst alone exceeds the limit of 4,000, so that command is only
/// allowed if it does not have to wait behind the whole burst.
#[tokio::test]
async fn a_burst_neither_starves_another_connection_nor_exceeds_the_limit() {
    const DEPTH: usize = 256;
    let Some(redis) = Server::redis().await else { return };
    let node = Node::start(&rules(&[]), &redis.options()).await;
    let command = redis::cmd("CL.THROTTLE").arg(("ada", 3_999, 1, 86_400)).get_packed_command();
    let mut connections: Vec<_> = (0..=20).map(|_| node.connection()).collect();
    let (other, burst) = connections.split_first_mut().unwrap();

    redis.signal("-STOP");
    for connection in &mut *burst {
        connection.send_packed_command(&command.repeat(DEPTH)).unwrap();
    }
    // Give the node time to read the burst. Without backpressure, it would queue all of it now.
    tokio::time::sleep(Duration::from_millis(500)).await;
    other.send_packed_command(&command).unwrap();
    tokio::time::sleep(Duration::from_millis(200)).await;
    redis.signal("-CONT");

    let is_allowed = |connection: &mut redis::Connection| {
        let reply = connection.recv_response().unwrap();
        redis::from_redis_value::<[i64; 5]>(reply).unwrap()[0] == 0
    };
    assert!(is_allowed(other));
    let allowed = burst.iter_mut().map(|it| (0..DEPTH).filter(|_| is_allowed(it)).count());
    assert_eq!(allowed.sum::<usize>(), 3_999);
    assert_eq!(node.status().await["redis"]["fallback_decisions"], 0);
}

#[tokio::test]
async fn an_idle_node_reports_a_redis_outage_and_its_end() {
    let Some(redis) = Server::redis().await else { return };
    let node = Node::start(&rules(&[]), &format!("--redis redis://{}", redis.address)).await;
    let shows = async |is_available: bool| {
        let metrics = node.http.get(node.program.url("/metrics")).send().await.unwrap();
        let line = format!("\nredis_available {}\n", u8::from(is_available));
        metrics.text().await.unwrap().contains(&line)
            && node.status().await["redis"]["available"] == is_available
    };

    until("Redis is up", || shows(true)).await;
    redis.signal("-STOP");
    until("Redis is down", || shows(false)).await;
    redis.signal("-CONT");
    until("Redis is back", || shows(true)).await;
}

#[tokio::test]
async fn a_node_starts_while_redis_is_down() {
    let nodes = [Node::start(&rules(&["10/day"]), "--redis redis://127.0.0.1:1").await];
    assert_eq!(allowed(&nodes, 1, 30).await, 10);

    let metrics = nodes[0].http.get(nodes[0].program.url("/metrics")).send().await.unwrap();
    let metrics = metrics.text().await.unwrap();
    for line in ["redis_available 0", "redis_outages_total 1", "redis_fallback_decisions_total 30"]
    {
        assert!(metrics.lines().any(|it| it == line), "{line} is missing in {metrics}");
    }
}
