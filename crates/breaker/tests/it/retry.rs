//! Which errors are retried, when, and how often.

use std::cell::RefCell;
use std::future::{pending, ready};
use std::time::Duration;

use tokio::time::Instant;
use voussoir_breaker::ErrorClass::{Permanent, Refused, TimedOut, Transient, Unavailable, Unsent};
use voussoir_breaker::StopReason::{self, MaxAttempts, NotIdempotent, Timeout};
use voussoir_breaker::internal::ErrorFacts;
use voussoir_breaker::{Attempt, Backoff, Caller, ManualClock, Policy, Retry};

use crate::common::{MS, SECOND};

#[tokio::test(start_paused = true)]
async fn blocking_calls_async_calls_and_retry_loops_follow_the_same_retry_rules() {
    let retry = Retry::new(Backoff::exponential(SECOND));
    let careful = Policy::builder().timeout(30 * SECOND).retry(retry.clone());
    let idempotent = careful.clone().idempotent();
    let endless = idempotent.clone().retry(retry.max_attempts(u32::MAX));
    let asks = |time| Refused { retry_after: Some(time) };

    for (options, class, expected) in [
        (&careful, Transient, (1, NotIdempotent, 0)),
        (&careful, TimedOut, (1, NotIdempotent, 0)),
        (&careful, Unsent, (3, MaxAttempts, 3)),
        (&careful, Refused { retry_after: None }, (3, MaxAttempts, 3)),
        (&careful, asks(5 * SECOND), (3, MaxAttempts, 13)),
        (&careful, Unavailable { retry_after: 5 * SECOND }, (3, MaxAttempts, 13)),
        (&careful, asks(20 * SECOND), (2, Timeout(30 * SECOND), 21)),
        (&careful, asks(Duration::MAX), (1, Timeout(30 * SECOND), 0)),
        (&idempotent, Transient, (3, MaxAttempts, 3)),
        (&idempotent, TimedOut, (3, MaxAttempts, 3)),
        (&idempotent, Permanent, (1, StopReason::Permanent, 0)),
        (&endless, Transient, (5, Timeout(30 * SECOND), 15)),
    ] {
        let clock = ManualClock::new();
        let start = Instant::now();
        let policy = options.clone().clock(&clock).build().unwrap();
        let error = policy.call_with(|_| Err::<(), _>(()), |()| class, |_, _| {}).unwrap_err();
        assert_eq!(
            (error.attempts, error.stop, clock.now().as_duration().as_secs()),
            expected,
            "{class:?}"
        );

        let policy = options.clone().build().unwrap();
        let result =
            policy.call_async_with(|_| ready(Err::<(), _>(())), |()| class, |_, _| {}).await;
        assert_eq!((result, start.elapsed().as_secs()), (Err(error), expected.2), "{class:?}");

        let clock = ManualClock::auto_advance();
        let mut call = options.clone().clock(&clock).build().unwrap().retry_loop();
        let result = loop {
            let attempt = call.attempt_with(|_| ready(Err::<(), _>(())), |()| class, |_, _| {});
            if let Some(result) = attempt.await {
                break result;
            }
        };
        let elapsed = clock.now().as_duration().as_secs();
        assert_eq!((result, elapsed), (Err(error), expected.2), "{class:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_in_a_spawned_task_reports_each_error_and_backoff_to_the_retry_callback() {
    let policy = Policy::builder()
        .timeout(30 * SECOND)
        .attempt_timeout(10 * SECOND)
        .retry(Retry::new(Backoff::exponential(MS)))
        .idempotent()
        .build()
        .unwrap();
    let work = |attempt: Attempt| async move {
        match attempt.number {
            1 => Err("reset"),
            2 => pending().await,
            _ => Ok(()),
        }
    };

    let task = tokio::spawn(async move {
        let mut log = Vec::new();
        let call = policy.call_async_with(
            work,
            |_| Transient,
            |error, delay| log.push(format!("{error} {delay:?}")),
        );
        call.await.map(|()| log)
    });

    assert_eq!(
        task.await.unwrap().unwrap(),
        ["reset 1ms", "deadline exceeded: attempt_timeout of 10s 2ms"]
    );
}

/// A caller whose servers all share one rate limit, so that each of them refuses the call.
struct SharedLimit;

impl Caller<()> for SharedLimit {
    fn assess(&self, (): &()) -> ErrorFacts {
        ErrorFacts::of(Refused { retry_after: Some(SECOND) })
    }

    fn has_untried_server(&self) -> bool {
        true
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_refused_twice_waits_for_retry_after_even_if_untried_servers_remain() {
    let policy =
        Policy::builder().timeout(30 * SECOND).retry(Retry::new(100 * MS)).build().unwrap();
    let start = Instant::now();
    let times = RefCell::new(Vec::new());

    let work = |_| {
        times.borrow_mut().push(start.elapsed());
        ready(if start.elapsed() < SECOND { Err(()) } else { Ok(()) })
    };
    assert_eq!(policy.call_for(&SharedLimit, work).await, Ok(()));
    assert_eq!(times.into_inner(), [Duration::ZERO, Duration::ZERO, 1_100 * MS]);
}

#[cfg(target_os = "linux")]
#[test]
fn a_blocking_retry_starts_no_thread() {
    use std::{env, fs, process::Command};

    // Other tests start threads, so repeat this one in a process of its own.
    if env::var_os("VOUSSOIR_TEST_IS_ALONE").is_none() {
        let output = Command::new(env::current_exe().unwrap())
            .arg("a_blocking_retry_starts_no_thread")
            .env("VOUSSOIR_TEST_IS_ALONE", "1")
            .output()
            .unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(report.contains("ok. 1 passed"), "{report}");
        return;
    }

    let threads = || fs::read_dir("/proc/self/task").unwrap().count();
    let before = threads();

    let policy = Policy::builder().timeout(30 * SECOND).retry(Retry::new(MS)).idempotent();
    let mut results = [Err(()), Ok(())].into_iter();
    policy.build().unwrap().call(|_| results.next().unwrap()).unwrap();

    assert_eq!(threads(), before);
}
