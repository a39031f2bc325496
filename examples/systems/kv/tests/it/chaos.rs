//! Clients read and write in the lab during one random fault after the other: for 2 minutes, or for 10 with
//! `VOUSSOIR_LONG=1`. `SEED` repeats the faults of an earlier run.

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

use crate::cluster::{connect, run};
use crate::history::{self, Call, NIL};
use crate::lab::network::{cut, drop_packets, heal};
use crate::lab::{Lab, client, clients, remove};

/// The time after a repair in which commands may still fail.
const RECOVERY: Duration = Duration::from_secs(5);

/// The time after that until the next fault. It is longer than the timeout of the nodes.
const CALM: Duration = Duration::from_millis(2_500);

const CLIENTS: u64 = 8;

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
}

/// The commands of all clients, and their results.
struct Log {
    began: Instant,
    /// The nodes that clients use. The clients stop when there are none.
    nodes: Mutex<Vec<u8>>,
    calls: Mutex<HashMap<String, Vec<Call>>>,
    /// When commands failed, and why.
    failures: Mutex<Vec<(Duration, String)>>,
}

impl Log {
    /// Reads a key or writes a value, and returns whether it succeeded.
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
            // This error promises that nothing has changed. If a client reads the value, the check fails.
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
    let (mut random, mut value) = (SmallRng::seed_from_u64(id), id);
    loop {
        sleep(Duration::from_millis(20)).await;
        let Some(node) = log.nodes.lock().choose(&mut random).copied() else { return };
        let connected = connect(&clients(node)).await;
        let Ok(mut client) = connected.map_err(|error| log.fail(format!("{node}: {error}"))) else {
            continue;
        };
        for _ in 0..10 {
            value += CLIENTS;
            let shared = format!("shared:{}", random.random_range(0..12));
            let (key, write) = match random.random_range(0..20) {
                // No later write hides the loss of this one.
                0 => (format!("once:{value}"), Some(value)),
                1 => (shared, Some(NIL)),
                2..9 => (shared, Some(value)),
                _ => (shared, None),
            };
            if !log.perform(&mut client, key, write).await {
                break;
            }
            sleep(Duration::from_millis(random.random_range(0..40))).await;
        }
    }
}

/// Causes a fault, and repairs it. `new` is a number that no node has had.
async fn cause(fault: Fault, lab: &mut Lab, log: &Log, random: &mut SmallRng, new: u8) {
    let mut nodes = lab.running();
    nodes.shuffle(random);
    let (some, others) = nodes.split_at(random.random_range(1..=2));
    let (one, pause) = (some[0], Duration::from_millis(random.random_range(1_000..5_000)));
    eprintln!("{:.1?}: {fault:?} with {some:?} and {others:?}", log.began.elapsed());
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
    }
    sleep(pause).await;
    match fault {
        Fault::Kill => some.iter().for_each(|node| lab.join(*node)),
        Fault::Freeze => some.iter().for_each(|node| lab.signal(*node, "-CONT")),
        Fault::ClockAhead | Fault::ClockBehind => lab.set_clock(one, "+0"),
        _ => heal(),
    }
    *log.nodes.lock() = lab.running();
}

#[tokio::test(flavor = "multi_thread")]
async fn histories_are_linearizable_and_commands_succeed_soon_after_each_repair() {
    use Fault::{ClockAhead, ClockBehind, Freeze, Join, Kill, Leave, OneWayCut, Partition};

    let Some(mut lab) = Lab::start(5, &[]).await else { return };
    let length = Duration::from_secs(if is_long() { 600 } else { 120 });
    let seed = std::env::var("SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    eprintln!("SEED={seed}");
    let mut random = SmallRng::seed_from_u64(seed);
    let (calls, failures) = Default::default();
    let log = Arc::new(Log { began: Instant::now(), nodes: lab.running().into(), calls, failures });
    let users = try_join_all((0..CLIENTS).map(|id| tokio::spawn(use_the_store(log.clone(), id))));

    let mut faults = [Kill, Freeze, Partition, OneWayCut, ClockAhead, ClockBehind, Join, Leave];
    let mut calm = Vec::new();
    while calm.len() < faults.len() || log.began.elapsed() < length {
        let next = calm.len() % faults.len();
        if next == 0 {
            faults.shuffle(&mut random);
        }
        cause(faults[next], &mut lab, &log, &mut random, 10 + calm.len() as u8).await;
        let repaired = log.began.elapsed();
        sleep(RECOVERY + CALM).await;
        lab.until_ready(&lab.running()).await;
        calm.push(repaired + RECOVERY..log.began.elapsed());
    }
    log.nodes.lock().clear();
    users.await.unwrap();

    // With these reads, a lost write makes the history of its key invalid.
    let keys: Vec<_> = log.calls.lock().keys().cloned().collect();
    let client = client(lab.running()[0]).await;
    for keys in keys.chunks(32) {
        let read = async |key: &String| log.perform(&mut client.clone(), key.clone(), None).await;
        assert!(!join_all(keys.iter().map(read)).await.contains(&false));
    }
    let (calls, failures) = (log.calls.lock(), log.failures.lock());
    for (key, calls) in &*calls {
        history::check(calls).unwrap_or_else(|call| panic!("{key}: no order explains {call:?}"));
    }
    let ends = || calls.values().flatten().filter_map(|call| call.end);
    for time in &calm {
        let failed: Vec<_> = failures.iter().filter(|(at, _)| time.contains(at)).collect();
        assert!(failed.is_empty(), "commands failed in {time:?}: {failed:?}");
        assert!(ends().any(|end| time.contains(&end)), "no command ended in {time:?}");
    }
    let (faults, succeeded, failed) = (calm.len(), ends().count(), failures.len());
    eprintln!("{faults} faults: {succeeded} commands succeeded, {failed} failed, all linearizable");
    assert!(failed > 0, "the faults had no effect");
}
