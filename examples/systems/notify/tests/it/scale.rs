//! The benchmark of one node. Without `VOUSSOIR_LONG`, it only checks that it still works.

use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use testing::{Data, Program, is_long};

use crate::receiver::{Behavior, Receiver};
use crate::system::{PROGRAM, System};

/// Adds a backlog directly to the tables, because a million requests would take minutes.
const BACKLOG: [&str; 2] = [
    "with recursive numbers(n) as (select 1 union all select n + 1 from numbers where n < $2) \
     insert into deliveries(id, channel, person, type, priority, title, text, tags, at) \
     select 'e' || (10000000 + n) || '-sms', 'sms', $1, 'shipped', 3, '', \
         'Your order ' || n || ' has left our warehouse.', '', 9000000000000 from numbers",
    "insert into jobs(id, queue, payload, due) select id, 'sms', '\"' || id || '\"', 0 from deliveries \
     where person = $1 and state = 'queued' limit $2",
];

#[tokio::test(flavor = "multi_thread")]
async fn deliveries_per_second_and_memory() {
    let (events, backlog) = if is_long() { (10_000, 1_000_000) } else { (30, 1000_i64) };
    let receiver = Receiver::start(Behavior::Works).await;
    let start = |data: &Data, options: &[&str]| Some(vec![Program::start(PROGRAM, data, options)]);
    let options = ["--push-per-hour", "10"];
    let mut system = System::start_with(Data::new(), &receiver.for_all_channels(), &options, start)
        .await
        .unwrap();

    let people: Vec<_> = (0..events / 10).map(|_| common::accounts::random_token()).collect();
    for person in &people {
        system.add_person(person).await;
    }

    let start = Instant::now();
    let send = async |order| {
        let mut event = system.shipped(order);
        event["person"] = people[order % people.len()].as_str().into();
        system.ok("POST /events", event).await;
    };
    stream::iter(0..events).for_each_concurrent(64, send).await;
    receiver.wait_for(3 * events).await;
    let fresh =
        report("from the event to the receiver", 3 * events, start.elapsed(), &system.nodes[0]);
    system.settle().await;

    system.nodes[0].kill();
    let database = system.database().await;
    for statement in BACKLOG {
        sqlx::query(statement).bind(&system.person).bind(backlog).execute(&database).await.unwrap();
    }
    system.nodes[0].restart();
    let start = Instant::now();
    receiver.wait_for(6 * events).await;
    let queued =
        report(&format!("with {backlog} queued"), 3 * events, start.elapsed(), &system.nodes[0]);
    assert!(!is_long() || fresh.min(queued) >= 1000.0);
}

/// Prints the figures, and returns the deliveries per second.
fn report(case: &str, count: usize, time: Duration, node: &Program) -> f64 {
    let [rate, per_core] = [time, node.cpu()].map(|time| count as f64 / time.as_secs_f64());
    let (megabytes, nodes) = (node.peak_memory() / 1_000_000, (1e10 / 86_400.0 / rate).ceil());
    println!(
        "{case}: {rate:.0} deliveries/s, {per_core:.0} per core, {megabytes} MB, {nodes} nodes for 10 billion per day"
    );
    assert!(megabytes < 200);
    rate
}
