//! The policy of the README's first program, in front of a database that pauses.
//!
//! The database has an unbounded queue, and finishes queries that were canceled. So a client that keeps retrying
//! keeps it overloaded for good, which is a metastable failure.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{env, fs};

use tokio::time::{Instant, sleep_until};
use voussoir::ConfigError;
use voussoir::breaker::{Backoff, CircuitBreaker, Policy, Retry};
use voussoir_sim::{CallKind, CheckError, Simulation};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Defines `policy`, which runs the statements, and `POLICY_SOURCE`, which is their text.
macro_rules! policy_of_the_example {
    ($name:ident: $($statements:tt)*) => {
        const POLICY_SOURCE: &str = stringify!($($statements)*);

        fn policy() -> Result<Policy, ConfigError> {
            $($statements)*
            Ok($name)
        }
    };
}

policy_of_the_example! { database:
    let backoff = Backoff::exponential(Duration::from_millis(50)).jitter();
    let database = Policy::builder()
        .attempt_timeout(Duration::from_secs(1))
        .retry(Retry::new(backoff).idempotent())
        .breaker(CircuitBreaker::builder())
        .build()?;
}

#[test]
fn the_readme_and_the_example_have_this_policy() {
    let without_spaces = |text: &str| text.split_whitespace().collect::<String>();
    for program in [include_str!("../README.md"), include_str!("../examples/axum.rs")] {
        assert!(without_spaces(program).contains(&without_spaces(POLICY_SOURCE)));
    }
}

/// `VOUSSOIR_WRITE_CHART=1 cargo test --features axum --test readme` generates the chart.
#[test]
fn the_readme_shows_the_report_and_the_chart_of_its_simulation() {
    let policy = Policy::builder()
        .attempt_timeout(SECOND)
        .retry(Retry::new(Backoff::exponential(50 * MS).jitter()).idempotent())
        .breaker(CircuitBreaker::builder().open_for(60 * SECOND));

    let simulation = Simulation::new().servers(1).rate(20.0).utilization(0.3).timeout(SECOND);
    let result = simulation.calls([CallKind::Get]).check(0..10, |database| {
        let policy = policy.clone().build().unwrap();
        async move |call| policy.call_async(|_| database.call(call)).await.is_ok()
    });
    let Err(CheckError::Violation(report)) = result else { panic!("no violation: {result:?}") };

    let readme = include_str!("../README.md");
    for line in report.to_string().lines() {
        assert!(readme.contains(line.trim_end()), "the README lacks a line of:\n{report}");
    }

    let chart = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/simulation.svg");
    if env::var_os("VOUSSOIR_WRITE_CHART").is_some() {
        fs::write(chart, report.to_svg()).unwrap();
    }
    assert!(fs::read_to_string(chart).unwrap() == report.to_svg(), "{chart} is out of date");
}

/// Serves 200 queries per second, in the order of their arrival.
struct Database {
    pause: Range<Instant>,
    busy_until: Mutex<Instant>,
}

impl Database {
    async fn query(&self) -> Result<(), ()> {
        let now = Instant::now();
        let start = if self.pause.contains(&now) { self.pause.end } else { now };
        let done = {
            let mut busy_until = self.busy_until.lock().unwrap();
            *busy_until = start.max(*busy_until) + 5 * MS;
            *busy_until
        };

        sleep_until(done + 15 * MS).await;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn the_program_recovers_soon_after_a_pause_of_30_seconds() {
    let policy = policy().unwrap();
    let start = Instant::now();
    let pause = start + 10 * SECOND..start + 40 * SECOND;
    let database = Arc::new(Database { pause: pause.clone(), busy_until: Mutex::new(start) });

    // 100 calls per second, for five minutes.
    let mut calls = Vec::new();
    for index in 0..30_000 {
        let arrival = start + index * 10 * MS;
        sleep_until(arrival).await;
        let policy = policy.clone();
        let database = Arc::clone(&database);
        calls.push(tokio::spawn(async move {
            let result = policy.call_async(|_| database.query()).await;
            let is_good = result.is_ok() && arrival.elapsed() <= SECOND;
            (!is_good).then_some(arrival)
        }));
    }

    let mut bad_calls = Vec::new();
    for call in calls {
        bad_calls.extend(call.await.unwrap());
    }

    // The breaker stays open for up to 5 s, and the database needs some seconds for its backlog.
    let last = bad_calls.last().expect("calls fail during the pause");
    let recovery = last.saturating_duration_since(pause.end);
    println!(
        "{} calls failed or were slow, the last one {recovery:?} after the pause",
        bad_calls.len()
    );
    assert!(recovery <= 10 * SECOND, "{recovery:?}");
}
