//! Configurations in JSON and TOML.

use std::fmt::Debug;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use voussoir_breaker::{
    AttemptError, Backoff, BreakerConfig, BreakerState, BulkheadConfig, ConfigError, FaultsConfig,
    HedgeConfig, ManualClock, Nanos, PolicyConfig, RetryBudgetConfig, RetryConfig, StopReason,
};

fn toml<T: DeserializeOwned>(text: &str) -> T {
    toml::from_str(text).expect(text)
}

/// Writes and reads a value in both formats.
fn assert_round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) {
    let json = serde_json::to_string(value).expect("serializable");
    assert_eq!(serde_json::from_str::<T>(&json).expect(&json), *value);
    let text = toml::to_string(value).expect("serializable");
    assert_eq!(toml::from_str::<T>(&text).expect(&text), *value);
}

/// TOML has no null, so that an unlimited number of attempts became 3.
#[test]
fn configurations_survive_json_and_toml() {
    let mut retry = RetryConfig::new(Backoff::fixed(Duration::from_secs(1)));
    assert_round_trip(&retry);
    retry.max_attempts = None;
    assert_round_trip(&retry);
    assert_round_trip(&BreakerConfig::default());
    assert_round_trip(&BulkheadConfig::new(3));
    assert_round_trip(&FaultsConfig::default());
    assert_round_trip(&HedgeConfig::default());
    assert_round_trip(&PolicyConfig::default());
    let policy: PolicyConfig = toml(
        r#"
        timeout = "5s"
        attempt_timeout = "2s"
        idempotent = true
        retry = { backoff = "steps 1s 5s 30s 5m", max_attempts = "unlimited", budget = { ratio = 0.2 } }
        hedge = { quantile = 0.9, max_hedges = 2 }
        breaker = { failure_count = 3, window = "10s", slow_after = "2s", ramp_up = "1m" }
        bulkhead = { limit = 20, queue = 100, max_wait = "250ms" }
        "#,
    );
    assert_eq!(policy.retry.as_ref().expect("given").max_attempts, None);
    assert!(policy.builder().build().is_ok());
    assert_round_trip(&policy);
}

#[test]
fn a_budget_is_a_ratio_or_a_bucket() {
    for (text, result) in [
        ("ratio = 0.2", Ok(())),
        ("ratio = 0.2\nper_second = 1\nttl = \"5s\"", Ok(())),
        ("bucket = 500\ncost = 5\ntimeout_cost = 10\nper_second = 0.5", Ok(())),
        ("", Err("ratio")),
        ("ratio = 0.2\nbucket = 500", Err("ratio")),
        ("ratio = 0.2\ncost = 5", Err("ratio")),
        ("ratio = nan", Err("ratio")),
        ("ratio = 0.2\nttl = \"1ms\"", Err("ttl")),
        ("bucket = 500\nttl = \"5s\"", Err("ttl")),
        ("bucket = 0", Err("bucket")),
    ] {
        let built = toml::<RetryBudgetConfig>(text).builder().build();
        assert_eq!(built.as_ref().map(drop).map_err(ConfigError::option), result, "{text}");
    }
}

#[test]
fn the_options_reach_the_parts() {
    let config: PolicyConfig = toml(
        r#"
        idempotent = true
        retry = { backoff = "fixed 1s", max_attempts = 10 }
        breaker = { consecutive_failures = 3, open_for = "7s" }
        bulkhead = { limit = 1 }
        "#,
    );
    let clock = ManualClock::new();
    let policy = config.builder().clock(clock.clone()).build().expect("valid");
    let mut calls = 0;
    let error = policy.call(
        |pause| clock.advance(pause),
        |_| {
            calls += 1;
            let inner = policy.call(|_| {}, |_| Ok::<_, ()>(()));
            assert!(matches!(inner.expect_err("full").cause, AttemptError::Full(_)));
            Err::<(), _>(())
        },
    );
    let error = error.expect_err("all attempts fail");
    assert_eq!(error.retry_after(), Some(Duration::from_secs(6)));
    assert_eq!((calls, error.stop, clock.now()), (3, StopReason::Refused, Nanos::from_secs(3)));

    let config: BreakerConfig = toml("failure_count = 2\nwindow = 3");
    let breaker = config.builder().build().expect("valid");
    (0..2).for_each(|_| breaker.try_acquire().expect("closed").failure());
    assert_eq!(breaker.state(), BreakerState::Open);
}

/// The message says which word is wrong.
#[test]
fn unknown_options_and_wrong_types_are_refused() {
    for (text, message) in [
        (r#"{"breaker":{"failure_ratio":0.5}}"#, "unknown field `failure_ratio`, expected one of"),
        (r#"{"breaker":{"window":"60"}}"#, "expected a number of calls or a time such as \"10s\""),
        (r#"{"breaker":{"window":-1}}"#, "expected a number of calls or a time such as \"10s\""),
        (r#"{"breaker":{"open_for":30}}"#, "invalid type: integer `30`"),
        (r#"{"bulkhead":{}}"#, "missing field `limit`"),
        (r#"{"bulkhead":{"limit":1,"que":2}}"#, "unknown field `que`, expected one of"),
        (r#"{"hedge":{"delays":"1s"}}"#, "unknown field `delays`"),
        (r#"{"retry":{"backoff":"sometimes"}}"#, "invalid backoff at word 1: expected fixed"),
        (
            r#"{"retry":{"backoff":"fixed 1s","max_attempts":"many"}}"#,
            "expected a number of attempts or \"unlimited\"",
        ),
        (r#"{"retry":{"backoff":"fixed 1s","budget":{"per_sec":1}}}"#, "unknown field `per_sec`"),
        (r#"{"retries":3}"#, "unknown field `retries`, expected one of `timeout`"),
    ] {
        let error = serde_json::from_str::<PolicyConfig>(text).expect_err(text).to_string();
        assert!(error.contains(message), "{text}: {error}");
    }
}

#[test]
fn options_out_of_range_are_refused_by_the_builder() {
    for (text, option) in [
        (r#"{"timeout":"0s"}"#, "timeout"),
        (r#"{"breaker":{"failure_rate":2}}"#, "failure_rate"),
        (r#"{"breaker":{"failure_rate":0.5,"consecutive_failures":5}}"#, "consecutive_failures"),
        (r#"{"hedge":{"delay":"1s","quantile":0.9}}"#, "delay"),
        (r#"{"retry":{"backoff":"fixed 1s","max_attempts":0}}"#, "max_attempts"),
    ] {
        let config: PolicyConfig = serde_json::from_str(text).expect("valid");
        assert_eq!(config.builder().build().expect_err(text).option(), option);
    }
}
