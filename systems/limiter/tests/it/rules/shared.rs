//! Tests rules that keep their counts in Redis.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use limiter::rules::{Rule, RuleSet, Rules, Verdict};
use voussoir::ratelimit::RateLimiter;
use voussoir::ratelimit::observe::LimiterEvent;
use voussoir::redis::{Redis, SharedLimiter, WhenDown};

use super::support::{ALL_MATCH, Request, rule, rule_set, to};
use crate::servers::Server;

fn set(everybody: &str, user: &str) -> RuleSet {
    let rules = [rule("everybody", everybody, "all"), rule("each: user", user, "header:user")];
    rule_set(ALL_MATCH, rules).unwrap()
}

/// Opens a separate connection, as another process would. Its timeout is long enough that even a
/// busy machine does not reach it.
fn connect(server: &Server) -> Redis {
    let redis = Redis::connect_lazy(&format!("redis://{}", server.address)).unwrap();
    redis.with_timeout(Duration::from_secs(10))
}

fn process(server: &Server, set: RuleSet) -> Rules {
    let redis = connect(server);
    let limiter = move |rule: &Rule| {
        SharedLimiter::builder("api", rule.plan()).when_down(WhenDown::Deny).build(&redis)
    };
    Rules::new(set, limiter).unwrap()
}

async fn send(rules: &Rules, user: &str) -> Verdict {
    Request { headers: &[("user", user)], ..to("/") }.send(rules).await
}

#[tokio::test]
async fn processes_share_rule_counts_and_a_denied_request_counts_against_no_rule() {
    let Some(server) = Server::redis().await else { return };
    for algorithm in ["", "fixed", "sliding", "log"] {
        let set = set(&format!("{algorithm} 3/3650day"), &format!("{algorithm} 2/3650day"));
        let processes = [process(&server, set.clone()), process(&server, set)];
        let requests =
            [("ada", 200), ("ada", 200), ("ada", 429), ("ada", 429), ("bob", 200), ("bob", 429)];
        for ((user, status), rules) in requests.into_iter().zip(processes.iter().cycle()) {
            assert_eq!(send(rules, user).await.status, status, "{algorithm} {user}");
        }
    }
}

#[tokio::test]
async fn a_reload_applies_new_limits_and_headers_without_resetting_counts() {
    let Some(server) = Server::redis().await else { return };
    let rules = process(&server, set("99/h", "1/h"));
    assert_eq!(send(&rules, "ada").await.status, 200);

    assert!(rules.reconfigure(set("1/1500ns", "9/h")).is_err());
    assert_eq!(send(&rules, "ada").await.status, 429);

    rules.reconfigure(set("99/h", "2/h")).unwrap();
    for status in [200, 429] {
        let response = send(&rules, "ada").await;
        assert_eq!(response.status, status);
        assert_eq!(response.headers["ratelimit-policy"], "\"each: user\";q=2;w=3600");
    }
}

#[tokio::test]
async fn unlimited_rules_work_without_redis() {
    let Some(server) = Server::redis().await else { return };
    let rules = process(&server, set("unlimited", "unlimited"));
    drop(server);
    assert_eq!(send(&rules, "ada").await.status, 200);
}

#[tokio::test]
async fn observers_see_the_decisions_of_rules_with_and_without_redis() {
    let Some(server) = Server::redis().await else { return };
    let redis = connect(&server);
    let (sender, outcomes) = mpsc::channel();
    let observe = move |event: &LimiterEvent<'_>| sender.send(event.outcome()).unwrap();
    let local = Rules::new(set("1/h", "1/h"), {
        let observe = observe.clone();
        move |rule| RateLimiter::builder(rule.plan()).observer(observe.clone()).build()
    });
    let shared = Rules::new(set("1/h", "1/h"), move |rule| {
        SharedLimiter::builder("api", rule.plan()).observer(observe.clone()).build(&redis)
    });

    for rules in [local.unwrap(), shared.unwrap()] {
        for expected in ["allowed", "denied"] {
            send(&rules, "ada").await;
            assert_eq!(outcomes.try_iter().collect::<Vec<_>>(), [expected; 2]);
        }
    }
}

#[tokio::test]
async fn a_request_with_several_rules_waits_one_timeout_if_redis_hangs() {
    let Some(server) = Server::redis().await else { return };
    let redis = connect(&server);
    let timeout = Duration::from_secs(1);
    let redis = redis.with_timeout(timeout);
    let limiter = move |rule: &Rule| SharedLimiter::builder("api", rule.plan()).build(&redis);
    let rules = Rules::new(set("9/h", "1/h"), limiter).unwrap();
    assert_eq!(send(&rules, "ada").await.status, 200);

    server.signal("-STOP");
    let start = Instant::now();
    // This request needs Redis three times: for two checks and a refund. It must wait for only one
    // timeout.
    assert_eq!(send(&rules, "ada").await.status, 429);
    assert!((timeout..2 * timeout).contains(&start.elapsed()), "{:?}", start.elapsed());
}

/// Each check waits for a connection attempt, and every attempt fails. The waits of the ten rules
/// must not add up.
#[cfg(unix)]
#[tokio::test(start_paused = true)]
async fn a_request_with_several_rules_waits_at_most_one_timeout_if_redis_is_down() {
    let timeout = Duration::from_millis(50);
    let redis = Redis::connect_lazy("unix:///nonexistent").unwrap().with_timeout(timeout);
    let rule = |number: u32| rule(&number.to_string(), "9/h", "all");
    let set = rule_set(ALL_MATCH, (0..10).map(rule)).unwrap();
    let rules =
        Rules::new(set, move |rule| SharedLimiter::builder("api", rule.plan()).build(&redis));

    let start = tokio::time::Instant::now();
    assert_eq!(send(&rules.unwrap(), "ada").await.status, 200);
    assert!(start.elapsed() <= timeout, "{:?}", start.elapsed());
}
