//! Cache invalidation between three processes, under each fault. A removed value must be gone
//! everywhere within 250 ms. If there is an outage, the limit is 1.5 s after its end, or 7 s if the
//! outage was a network partition.

use std::collections::HashSet;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::{self, sleep};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::runtime::Builder;
use voussoir_cache::{Cache, CacheEvent};
use voussoir_redis::{CacheInvalidator, Redis};

use super::faults::{FAULTS, Fault, INVALIDATION_FAULTS, Site};
use crate::server::wait_until;

const NODES: usize = 3;
const CONCURRENT_FAULTS: usize = 5;

/// The number of keys that each node caches, which is more than the test can remove during one
/// fault.
const KEYS: u32 = 2_000;

/// The test starts copies of itself as nodes. This environment variable tells a copy to act as a
/// node, and gives it the URL of Redis.
const NODE_URL: &str = "VOUSSOIR_NODE_URL";
const TEST: &str =
    "matrix::processes::a_cache_invalidation_reaches_three_processes_in_time_under_each_fault";

#[ignore = "measures time, so it must run alone; `.ci/run` runs it"]
#[test]
fn a_cache_invalidation_reaches_three_processes_in_time_under_each_fault() {
    if let Ok(url) = std::env::var(NODE_URL) {
        return serve(&url);
    }

    let filter = std::env::var("VOUSSOIR_FAULT").unwrap_or_default();
    let faults = FAULTS.iter().chain(INVALIDATION_FAULTS).filter(|it| it.name.contains(&filter));
    let faults = Mutex::new(faults.collect::<Vec<_>>());
    let late = Mutex::new(Vec::new());

    thread::scope(|scope| {
        for _ in 0..CONCURRENT_FAULTS {
            scope.spawn(|| {
                for fault in std::iter::from_fn(|| faults.lock().unwrap().pop()) {
                    if play(fault) > fault.removal_delay {
                        late.lock().unwrap().push(fault);
                    }
                }
            });
        }
    });

    // A busy machine can delay any process. So if a removal arrived late under some fault, rerun
    // that fault on its own, up to three times. If a removal had not arrived at all, `play` would
    // already have panicked.
    for fault in late.into_inner().unwrap() {
        assert!(
            (0..3).any(|_| play(fault) <= fault.removal_delay),
            "{}: late three times alone",
            fault.name
        );
    }
}

/// Makes the nodes take turns removing keys before, during, and after a fault. Returns the longest
/// time that a removal took to reach a node, measured from the removal or from the end of the
/// fault, whichever is later.
fn play(fault: &Fault) -> Duration {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let Some(mut site) = runtime.block_on(Site::start(fault, false)) else {
        return Duration::ZERO;
    };
    let mut nodes: Vec<_> = (0..NODES).map(|_| Node::start(&site.url)).collect();
    for node in &mut nodes {
        assert_eq!(node.reply(), "ready");
    }

    let mut removed_at = Vec::new();
    let fault_end = thread::scope(|scope| {
        let injection = scope.spawn(|| {
            sleep(Duration::from_millis(200));
            (fault.inject)(&mut site);
            let end = now();
            sleep(Duration::from_millis(300));
            end
        });

        while !injection.is_finished() && removed_at.len() < KEYS as usize {
            let key = removed_at.len();
            removed_at.push(now());
            nodes[key % NODES].send(&format!("remove {key}"));
            sleep(Duration::from_millis(30));
        }
        injection.join().unwrap()
    });

    let mut longest = Duration::ZERO;
    for node in &mut nodes {
        node.send(&format!("report {}", removed_at.len()));
        for removed_at in &removed_at {
            let gone_at = Duration::from_micros(node.reply().parse().unwrap());
            longest = longest.max(gone_at.saturating_sub(fault_end.max(*removed_at)));
        }
    }
    println!("{} | {} removals | gone after at most {longest:?}", fault.name, removed_at.len());
    longest
}

/// Runs a node, which reads commands from its standard input, and records when each key leaves its
/// cache.
fn serve(url: &str) {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let _guard = runtime.enter();

    let gone = Arc::new(Mutex::new(Vec::new()));
    let notes = Arc::clone(&gone);
    let cache = Cache::<u32, ()>::builder(100_000).observer(move |event| {
        if let CacheEvent::Removed { key, .. } = event {
            notes.lock().unwrap().push((**key, now()));
        }
    });
    let cache = cache.build().unwrap();

    let invalidator = CacheInvalidator::start(&Redis::connect_lazy(url).unwrap(), "test", &cache);
    runtime.block_on(invalidator.flush(Duration::from_mins(1))).unwrap();
    for key in 0..KEYS {
        cache.insert(key, ());
    }
    println!("\n> ready");

    for line in std::io::stdin().lines().map_while(Result::ok) {
        let (command, number) = line.split_once(' ').unwrap();
        let number: u32 = number.parse().unwrap();
        if command == "remove" {
            invalidator.remove(&number);
            continue;
        }

        wait_until("all removed keys are gone", || {
            let keys: HashSet<_> = gone.lock().unwrap().iter().map(|(key, _)| *key).collect();
            (0..number).all(|key| keys.contains(&key))
        });
        let mut gone = gone.lock().unwrap().clone();
        gone.sort_unstable();
        for (_, time) in &gone[..number as usize] {
            println!("> {}", time.as_micros());
        }
    }
}

/// Returns the time on a clock that all processes share.
fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap()
}

struct Node {
    process: Child,
    output: BufReader<ChildStdout>,
}

impl Node {
    fn start(url: &str) -> Self {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args([TEST, "--exact", "--ignored", "--nocapture"]).env(NODE_URL, url);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();

        let output = BufReader::new(process.stdout.take().unwrap());
        Self { process, output }
    }

    fn send(&mut self, command: &str) {
        writeln!(self.process.stdin.as_mut().unwrap(), "{command}").unwrap();
    }

    /// Returns the next line that is not from the test harness.
    fn reply(&mut self) -> String {
        let mut lines = (&mut self.output).lines().map_while(Result::ok);
        lines.find_map(|line| Some(line.strip_prefix("> ")?.to_owned())).expect("the node failed")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
