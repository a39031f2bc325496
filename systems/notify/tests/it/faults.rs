//! Tests what happens to accepted events after crashes, clock jumps, restores, and full disks.

use std::cell::RefCell;
use std::collections::HashSet;
use std::time::Duration;

use common::db::Sql;
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use testing::{Data, FakeClock, SmallDisk, answer, eventually, is_long};

use crate::receiver::{Behavior, Receiver};
use crate::support::{PATIENT, PROGRAM, System};

#[tokio::test]
async fn five_crashes_leave_one_delivery_for_each_event_and_channel() {
    let events = if is_long() { 20_000 } else { 120 };
    let receiver = Receiver::start(Behavior::Works).await;
    let providers =
        ["push", "sms", "mail"].map(|channel| receiver.provider(channel, "concurrency = 8"));
    let system = System::start(&providers.concat(), &["--push-per-hour", "30000"]).await;
    let db = system.db().await;
    let system = RefCell::new(system);

    let send = async |order: usize| loop {
        let request = system.borrow().request("POST /events").header("idempotency-key", order);
        let request = request.json(&system.borrow().shipped(order));
        match async { request.send().await?.error_for_status()?.json::<Value>().await }.await {
            Ok(accepted) => break accepted["id"].as_str().unwrap().to_owned(),
            Err(error) => assert!(
                error.status().is_none_or(|status| status == 429 || status == 503),
                "{error}"
            ),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    };

    let crashes = async {
        let mut in_flight = HashSet::new();
        for crash in 1..=5 {
            receiver.wait_for(crash * events / 4).await;
            let node = crash % system.borrow().nodes.len();
            system.borrow_mut().nodes[node].kill();
            in_flight.extend(System::end_leases(&db).await);
            system.borrow_mut().nodes[node].restart();
        }
        in_flight
    };

    let ids = stream::iter(0..events).map(send).buffer_unordered(32).collect::<HashSet<_>>();
    let (ids, in_flight) = tokio::join!(ids, crashes);
    let system = system.into_inner();
    system.settle().await;

    assert_eq!((ids.len(), system.inbox("all").await.len()), (events, events));
    let expected = ids.iter().flat_map(|id| ["push", "sms", "mail"].map(|to| format!("{id}-{to}")));
    let log = receiver.log();
    let mut seen = HashSet::new();
    assert!(log.ids == expected.collect(), "got {} ids", log.ids.len());
    for id in log.messages.iter().map(|message| message["id"].to_string()) {
        assert!(in_flight.contains(&id) || seen.insert(id), "a finished delivery was repeated");
    }
    println!("{events} events, {} repeats", log.messages.len() - log.ids.len());
}

#[tokio::test]
async fn no_message_is_lost_or_stalled_when_the_clock_jumps_by_a_year() {
    let Some(clock) = FakeClock::new("+0") else { return };
    let receiver = Receiver::start(Behavior::Status(429)).await;
    let providers = format!("{PATIENT}{}", receiver.provider("sms", ""));
    let start = |data: &Data, options: &[&str]| Some(vec![clock.start(PROGRAM, data, options)]);
    let system = System::start_with(Data::new(), &providers, &[], start).await.unwrap();

    for (offset, order) in [("+0", 0), ("+365d", 0), ("+365d", 1), ("+0", 2), ("-365d", 3)] {
        clock.set(offset);
        let request = system.request("POST /events").header("idempotency-key", order);
        assert_eq!(answer(request.json(&system.shipped(order))).await.0, 202);
        let calls = receiver.log().calls.len();
        eventually("an attempt fails", async || receiver.log().calls.len() > calls).await;
    }

    receiver.log().behavior = Behavior::Works;
    system.settle().await;
    assert_eq!((system.inbox("all").await.len(), receiver.log().ids.len()), (4, 4));
}

#[tokio::test]
async fn restoring_a_backup_keeps_the_ids_of_resent_messages_and_does_not_break_inbox_cursors() {
    let receiver = Receiver::start(Behavior::Status(429)).await;
    let providers = format!("{PATIENT}{}", receiver.provider("sms", ""));
    let mut system = System::start_one(Data::local(), &providers, &[]).await;
    system.send("sms", 3, 0..3).await;
    let elsewhere = Data::local();
    let backup = elsewhere.directory().join("backup");
    assert!(system.data.back_up(PROGRAM, &backup));
    receiver.log().behavior = Behavior::Works;
    let lost = system.ok("POST /NAME", json!("after the backup")).await;
    system.wait_for(4, "sent").await;

    system.nodes[0].kill();
    std::fs::remove_dir_all(system.data.directory()).unwrap();
    std::fs::rename(backup, system.data.directory()).unwrap();
    System::end_leases(&system.db().await).await;
    system.nodes[0].restart();

    system.settle().await;
    assert_eq!(receiver.texts("sms").len(), 6);
    assert_eq!(receiver.log().ids.len(), 3);

    system.send("app", 3, 7..8).await;
    system.settle().await;
    assert_eq!(system.inbox(lost["id"].as_str().unwrap()).await[0]["message"], "<7>");
}

#[tokio::test]
async fn events_get_503_while_the_disk_is_full_and_accepted_events_are_not_lost() {
    let receiver = Receiver::start(Behavior::Works).await;
    let mut disk = None;
    let start = |data: &Data, options: &[&str]| {
        let (program, small) = SmallDisk::start(PROGRAM, data, options)?;
        disk = Some(small);
        Some(vec![program])
    };
    let system = System::start_with(Data::local(), &receiver.for_all_channels(), &[], start).await;
    let Some((system, disk)) = system.zip(disk) else { return };

    system.ok("POST /events", system.shipped(1)).await;
    disk.fill();
    assert_eq!(answer(system.request("POST /events").json(&system.shipped(2))).await.0, 503);
    disk.free();

    system.ok("POST /events", system.shipped(3)).await;
    system.wait_for(8, "sent").await;
    assert_eq!(receiver.log().ids.len(), 6);
}

#[tokio::test]
async fn a_graceful_shutdown_sends_no_message_twice() {
    let receiver = Receiver::start(Behavior::Slow).await;
    let mut system =
        System::start_one(Data::new(), &receiver.provider("sms", "concurrency = 8"), &[]).await;
    system.send("sms", 3, 0..40).await;
    receiver.wait_for(1).await;

    // Wait for the exit without blocking, because the receiver runs on this thread and must keep
    // responding.
    let node = &mut system.nodes[0];
    node.signal("-TERM");
    let stat = format!("/proc/{}/stat", node.id());
    eventually("the node ends", async || std::fs::read_to_string(&stat).unwrap().contains(") Z "))
        .await;
    node.kill();
    node.restart();

    system.settle().await;
    assert_eq!(receiver.texts("sms").len(), 40);
}

#[tokio::test]
async fn a_database_outage_that_outlasts_the_leases_sends_no_message_twice() {
    if !is_long() {
        return testing::skip("only with VOUSSOIR_LONG, because it takes 25 seconds");
    }
    let receiver = Receiver::start(Behavior::Slow).await;
    let providers = format!("attempts = 1\n{}", receiver.provider("sms", "concurrency = 8"));
    let system = System::start(&providers, &[]).await;
    let db = system.db().await.with_timeout(Duration::from_secs(60));
    system.send("sms", 3, 0..100).await;

    // Simulate an outage by blocking writes. PostgreSQL needs table locks for that, while in
    // SQLite, any open transaction blocks all other writes.
    let mut outage = db.begin().await.unwrap();
    outage.execute(Sql::per_dialect("select 1", "lock table jobs, deliveries")).await.unwrap();
    tokio::time::sleep(Duration::from_secs(20)).await;
    outage.rollback().await;

    system.settle().await;
    let log = receiver.log();
    assert_eq!((log.ids.len(), log.messages.len()), (100, 100));
}
