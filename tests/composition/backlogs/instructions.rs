//! Counts instructions, to find work that grows with the backlog inside a single poll, such as a
//! search through the waiting callers.
//!
//! Each test starts this program again under Valgrind, once for each length of the queue. Time is
//! paused, so the counts do not depend on the speed of the machine or on its load.

use std::io::ErrorKind;
use std::process::Command;
use std::time::Duration;
use std::{env, fs, thread};

use tokio::task::JoinSet;
use tokio::time::sleep;
use voussoir::breaker::{Bulkhead, Policy};
use voussoir::cache::write_behind::{WriteBehind, WriteBehindBuilder};
use voussoir::ratelimit::{FixedWindow, RateLimiter};

const CALLS: u32 = 10_000;
const SHORT_QUEUE: u32 = 100;
const MAX_WAIT: Duration = Duration::from_mins(1);

/// Tells the program under Valgrind how many callers should wait at a time.
const WAITING: &str = "VOUSSOIR_WAITING";

#[tokio::test(start_paused = true)]
async fn a_fair_line_does_the_same_work_at_any_length() {
    assert_work_does_not_grow(async |waiting| {
        // Each window has room for a whole group, so the line can move as fast as it is able to.
        let limiter = RateLimiter::new(FixedWindow::new(waiting, Duration::from_millis(10)));
        limiter.force_consume("all", waiting);

        let options = Policy::builder().no_timeout().rate_limit_max_wait(MAX_WAIT);
        let policy = options.rate_limit(limiter).rate_limit_key("all").build().unwrap();
        call_in_groups(waiting, |key| {
            let policy = policy.for_key(&key);
            async move { policy.call_once_async(async { Ok::<_, ()>(()) }).await.unwrap() }
        })
        .await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_keyed_bulkhead_does_the_same_work_at_any_length() {
    assert_work_does_not_grow(async |waiting| {
        let pool = Bulkhead::builder(10).queue(u32::MAX, MAX_WAIT).build();
        call_in_groups(waiting, |key| {
            let pool = pool.for_key(&key);
            async move {
                let _permit = pool.acquire_async().await.unwrap();
                sleep(Duration::from_millis(1)).await;
            }
        })
        .await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn ordered_writes_do_the_same_work_at_any_length() {
    let options = WriteBehind::builder().ordered();
    assert_work_does_not_grow(async |waiting| write_in_groups(options, waiting).await).await;
}

#[tokio::test(start_paused = true)]
async fn unordered_writes_do_the_same_work_at_any_length() {
    let options = WriteBehind::builder().unordered();
    assert_work_does_not_grow(async |waiting| write_in_groups(options, waiting).await).await;
}

/// Each flush that times out reports how many keys are pending.
#[tokio::test(start_paused = true)]
async fn failed_flushes_do_the_same_work_at_any_length() {
    assert_work_does_not_grow(async |waiting| {
        let queue = WriteBehind::builder().ordered().build(super::Database, tokio::spawn).unwrap();
        for _ in 0..CALLS / waiting {
            for key in 0..waiting {
                queue.put(key.into(), ()).unwrap();
                queue.flush_within(Duration::ZERO).await.unwrap_err();
            }
            queue.flush().await.unwrap();
        }
    })
    .await;
}

/// Makes `CALLS` changes, `waiting` of them before each flush. The batches are small, so that any
/// work for each batch shows.
async fn write_in_groups(options: WriteBehindBuilder<u64, ()>, waiting: u32) {
    let queue = options.batch_size(4).build(super::Database, tokio::spawn).unwrap();
    for _ in 0..CALLS / waiting {
        (0..waiting).for_each(|key| queue.put(key.into(), ()).unwrap());
        queue.flush().await.unwrap();
    }
}

/// Makes `CALLS` calls, `waiting` of them at a time. Each key has two calls in a group, so a longer
/// queue also has more keys.
async fn call_in_groups<F>(waiting: u32, call: impl Fn(u32) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    for _ in 0..CALLS / waiting {
        let group: JoinSet<()> = (0..waiting).map(|id| call(id % (waiting / 2))).collect();
        group.join_all().await;
    }
}

/// Compares the instructions that `scene` takes with a short queue and with all calls in the queue.
async fn assert_work_does_not_grow(scene: impl AsyncFnOnce(u32)) {
    if let Ok(waiting) = env::var(WAITING) {
        return scene(waiting.parse().unwrap()).await;
    }

    if let Err(error) = Command::new("valgrind").arg("--version").output() {
        assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
        assert!(env::var_os("CI").is_none(), "valgrind is missing");
        return test_support::report_skipped_test("valgrind is missing");
    }

    let short = instructions_per_call(SHORT_QUEUE);
    let long = instructions_per_call(CALLS);
    println!("instructions per call: {short} in a short queue, and {long} in a long one");

    // Some growth is expected, because the queues are trees, and their timers fire now and then.
    assert!(long < 2 * short, "a call takes {long} instructions instead of {short}");
}

/// Runs the current test again, under Valgrind.
fn instructions_per_call(waiting: u32) -> u64 {
    let counts = tempfile::NamedTempFile::new().unwrap();
    let output = Command::new("valgrind")
        .args(["--tool=cachegrind", "--cache-sim=no"])
        .arg(format!("--cachegrind-out-file={}", counts.path().display()))
        .arg(env::current_exe().unwrap())
        // The test harness names each thread after its test.
        .args(["--exact", thread::current().name().unwrap()])
        .env(WAITING, waiting.to_string())
        .output()
        .unwrap();

    // The exit status alone would also accept a name that matches no test.
    assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");

    let counts = fs::read_to_string(counts.path()).unwrap();
    let total = counts.lines().find_map(|line| line.strip_prefix("summary: ")).unwrap();
    total.trim().parse::<u64>().unwrap() / u64::from(CALLS)
}
