//! Clients read and write while the test causes one random fault after another. By default, each
//! kind of fault occurs once. With `VOUSSOIR_LONG=1`, faults continue for 10 minutes. Set
//! `VOUSSOIR_SEED` to get a different sequence.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{join_all, try_join_all};
use parking_lot::Mutex;
use rand::prelude::*;
use rand::rngs::SmallRng;
use redis::aio::MultiplexedConnection;
use testing::is_long;
use tokio::time::sleep;

use crate::cluster::{connect, run, text};
use crate::history::{self, Call, NIL};
use crate::lab::network::{cut, drop_packets, heal};
use crate::lab::stranger::Stranger;
use crate::lab::{Lab, client, client_address, disk, peer_address, remove};

/// How long commands may still fail after a fault has been repaired.
const RECOVERY: Duration = Duration::from_secs(5);

/// The period after [`RECOVERY`] in which no command may fail. It is longer than the timeout
/// between nodes.
const CALM: Duration = Duration::from_millis(2_500);

/// How long it can take a node to notice that its disk hangs, if no client is writing to the node.
const HUNG: Duration = Duration::from_secs(7);

const CLIENTS: u64 = 8;

/// The number of keys that the clients share.
const SHARED: u8 = 12;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Freeze,
    Partition,
    OneWayCut,
    ClockAhead,
    ClockBehind,
    Join,
    Leave,
    HungDisk,
    FullDisk,
    FailedDisk,
    DamagedDisk,
    ReusedAddress,
}

const FAULTS: [Fault; 13] = [
    Fault::Kill,
    Fault::Freeze,
    Fault::Partition,
    Fault::OneWayCut,
    Fault::ClockAhead,
    Fault::ClockBehind,
    Fault::Join,
    Fault::Leave,
    Fault::HungDisk,
    Fault::FullDisk,
    Fault::FailedDisk,
    Fault::DamagedDisk,
    Fault::ReusedAddress,
];

/// The commands of all clients, and their results.
struct Log {
    began: Instant,
    /// The nodes that clients use. The clients stop when there are none.
    nodes: Mutex<Vec<u8>>,
    calls: Mutex<HashMap<String, Vec<Call>>>,
    /// The time and the error of each failed command.
    failures: Mutex<Vec<(Duration, String)>>,
}

impl Log {
    /// Reads a key, or writes it if `write` is set, and records the call. Returns whether the call
    /// succeeded.
    async fn perform(
        &self,
        client: &mut MultiplexedConnection,
        key: String,
        write: Option<u64>,
    ) -> bool {
        let command = match write {
            None => format!("GET {key}"),
            Some(NIL) => format!("DEL {key}"),
            Some(value) => format!("SET {key} {value}"),
        };

        let start = self.began.elapsed();
        let reply = run(client, &command).await;
        let end = reply.is_ok().then(|| self.began.elapsed());

        if let Err(error) = &reply {
            self.fail(format!("{command}: {error}"));
            // Leave failed reads out of the history. Also leave out writes that failed with
            // `UNAVAILABLE`. That error guarantees that nothing has changed, so the linearizability
            // check must fail if anyone reads the value of such a write.
            if write.is_none() || error.code() == Some("UNAVAILABLE") {
                return false;
            }
        }

        let value = write.or_else(|| redis::from_redis_value(reply.unwrap()).unwrap());
        let call = Call { writes: write.is_some(), value: value.unwrap_or(NIL), start, end };
        self.calls.lock().entry(key).or_default().push(call);
        end.is_some()
    }

    fn fail(&self, error: String) {
        self.failures.lock().push((self.began.elapsed(), error));
    }
}

async fn use_the_store(log: Arc<Log>, id: u64) {
    let mut random = SmallRng::seed_from_u64(id);
    let mut value = id;
    loop {
        sleep(Duration::from_millis(20)).await;
        let Some(node) = log.nodes.lock().choose(&mut random).copied() else { return };
        let connected = connect(&client_address(node)).await;
        let Ok(mut client) = connected.map_err(|error| log.fail(format!("{node}: {error}"))) else {
            continue;
        };

        for _ in 0..10 {
            value += CLIENTS;
            let shared = format!("shared:{}", random.random_range(0..SHARED));
            let (key, write) = match random.random_range(0..20) {
                // This key is written only once, so no later write can hide the loss of its value.
                0 => (format!("once:{value}"), Some(value)),
                1 => (shared, Some(NIL)),
                2..9 => (shared, Some(value)),
                _ => (shared, None),
            };
            if !log.perform(&mut client, key, write).await {
                break;
            }
            sleep(Duration::from_millis(random.random_range(0..80))).await;
        }
    }
}

/// Causes a fault, and then repairs it. `new` is an unused node number, for the fault that adds a
/// node.
async fn cause(fault: Fault, lab: &mut Lab, log: &Log, random: &mut SmallRng, new: u8) {
    let mut nodes = lab.running();
    nodes.shuffle(random);
    let (some, others) = nodes.split_at(random.random_range(1..=2));
    let one = some[0];
    let pause =
        Duration::from_millis(random.random_range(1_000..if is_long() { 5_000 } else { 3_500 }));
    eprintln!("{:.1?}: {fault:?} with {some:?} and {others:?}", log.began.elapsed());

    let mut stranger = None;
    match fault {
        Fault::Kill => some.iter().for_each(|node| lab.kill(*node)),
        Fault::Freeze => some.iter().for_each(|node| lab.signal(*node, "-STOP")),
        Fault::Partition => cut(some, others),
        Fault::OneWayCut => drop_packets(some, &others[1..]),
        Fault::ClockAhead => lab.set_clock(one, ["+2", "+1h", "+365d"].choose(random).unwrap()),
        Fault::ClockBehind => lab.set_clock(one, ["-2", "-1h", "-365d"].choose(random).unwrap()),
        Fault::Join => {
            cut(&[one], &[&nodes[1..], &[new]].concat());
            lab.join(new);
        }
        Fault::Leave => {
            log.nodes.lock().retain(|node| *node != one);
            remove(others[0], one).await.unwrap();
            return lab.kill(one);
        }
        Fault::HungDisk => {
            some.iter().copied().for_each(disk::hang);
            // Usually, wait until the nodes notice the hang, and then restart a node whose disk
            // works. With `VOUSSOIR_LONG`, sometimes skip both steps, to check that an unnoticed
            // hang is safe, too.
            if !is_long() || random.random_bool(0.7) {
                sleep(HUNG).await;
                lab.kill(others[0]);
                lab.join(others[0]);
                lab.until_ready(others).await;
            }
        }
        Fault::FullDisk => {
            // Choose how much space is left. With 512 KiB, the disks accept no writes at all. With
            // 4 MiB, they accept only deletions, and with 12 MiB, also repairs.
            let left = *[512 << 10, 4 << 20, 12 << 20].choose(random).unwrap();
            for node in some {
                disk::fill(*node, left);
            }
        }
        Fault::FailedDisk => some.iter().copied().for_each(disk::fail),
        Fault::DamagedDisk => {
            lab.kill(one);
            if random.random() {
                disk::truncate_log(&disk::data(one));
            } else {
                disk::damage_log(&disk::data(one), random.random_range(0..90));
            }
            lab.refused_start(one, &format!("--node {}", peer_address(one))).await;
        }
        Fault::ReusedAddress => {
            lab.kill(one);
            stranger = Some(Stranger::start(lab, one).await);
        }
    }
    sleep(pause).await;

    match fault {
        Fault::Kill => some.iter().for_each(|node| lab.join(*node)),
        Fault::Freeze => some.iter().for_each(|node| lab.signal(*node, "-CONT")),
        Fault::ClockAhead | Fault::ClockBehind => lab.set_clock(one, "+0"),
        Fault::Partition | Fault::OneWayCut | Fault::Join | Fault::Leave => heal(),
        Fault::HungDisk | Fault::FullDisk => some.iter().copied().for_each(disk::repair),
        Fault::FailedDisk => {
            for node in some {
                lab.kill(*node);
                disk::repair(*node);
                lab.join(*node);
            }
        }
        Fault::DamagedDisk => {
            disk::wipe(one);
            lab.join(one);
        }
        Fault::ReusedAddress => {
            overwrite_shared_keys(&stranger.take().unwrap()).await;
            lab.join(one);
        }
    }
    *log.nodes.lock() = lab.running();
}

/// Sets the shared keys to `u64::MAX` in `stranger`, a separate cluster that has taken over the
/// address of one of our nodes. Our clients never write that value, so if it leaks into our cluster
/// and is read, the linearizability check fails.
async fn overwrite_shared_keys(stranger: &Stranger) {
    let mut client = stranger.client().await;
    for index in 0..SHARED {
        assert_eq!(text(&mut client, &format!("GET shared:{index}")).await, None);
        run(&mut client, &format!("SET shared:{index} {}", u64::MAX)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn histories_are_linearizable_and_commands_succeed_soon_after_a_repair() {
    let Some(mut lab) = Lab::start(5, &[]).await else { return };
    let length = Duration::from_secs(if is_long() { 600 } else { 0 });
    let seed = testing::seed();
    eprintln!("VOUSSOIR_SEED={seed}");
    let mut random = SmallRng::seed_from_u64(seed);

    let (calls, failures) = Default::default();
    let log = Arc::new(Log { began: Instant::now(), nodes: lab.running().into(), calls, failures });
    let users = try_join_all((0..CLIENTS).map(|id| tokio::spawn(use_the_store(log.clone(), id))));

    let mut faults = FAULTS;
    let mut count = 0;
    let mut calm = Vec::new();
    while count < faults.len() || log.began.elapsed() < length {
        let next = count % faults.len();
        if next == 0 {
            faults.shuffle(&mut random);
        }
        cause(faults[next], &mut lab, &log, &mut random, 10 + count as u8).await;
        count += 1;

        // Checking availability takes a long wait. So unless `VOUSSOIR_LONG` is set, check it only
        // after the last fault.
        let repaired = log.began.elapsed();
        let checks_availability = is_long() || count == faults.len();
        sleep(if checks_availability { RECOVERY + CALM } else { Duration::from_millis(500) }).await;
        lab.until_ready(&lab.running()).await;
        calm.extend(checks_availability.then(|| repaired + RECOVERY..log.began.elapsed()));
    }
    log.nodes.lock().clear();
    users.await.unwrap();

    // Finally, read every key, so that a lost write makes the history of its key non-linearizable.
    let keys: Vec<_> = log.calls.lock().keys().cloned().collect();
    let client = client(lab.running()[0]).await;
    for keys in keys.chunks(32) {
        let read = async |key: &String| log.perform(&mut client.clone(), key.clone(), None).await;
        assert!(!join_all(keys.iter().map(read)).await.contains(&false));
    }

    let calls = log.calls.lock();
    let failures = log.failures.lock();
    for (key, calls) in &*calls {
        history::check(calls).unwrap_or_else(|call| panic!("{key}: no order explains {call:?}"));
    }

    let ends = || calls.values().flatten().filter_map(|call| call.end);
    for time in &calm {
        let failed: Vec<_> = failures.iter().filter(|(at, _)| time.contains(at)).collect();
        assert!(failed.is_empty(), "commands failed in {time:?}: {failed:?}");
        assert!(ends().any(|end| time.contains(&end)), "no command ended in {time:?}");
    }

    let succeeded = ends().count();
    let failed = failures.len();
    eprintln!("{count} faults: {succeeded} commands succeeded, {failed} failed, all linearizable");
    assert!(failed > 0, "the faults had no effect");
}
