//! Tests what happens when clients disconnect while their requests wait in a leaky bucket's queue.

use std::time::Duration;

use futures_util::future::join_all;
use http::StatusCode;
use limiter::rules::Rules;
use proptest::prelude::*;
use tokio::time::{Instant, sleep, timeout};
use voussoir::ratelimit::RateLimiter;

use super::support::{ALL_MATCH, RuleFields, rule, rule_set, to};

const SECOND: Duration = Duration::from_secs(1);

fn spaced() -> RuleFields {
    rule("spaced", "leaky 1/s queue 10", "segment:id").path("/{id}/*")
}

/// Returns rules that allow one request per second for each key, with a queue of 10. The key is the
/// first segment of the path, so `/a/denied` has the same key as `/a`. A second rule always denies
/// `/a/denied`.
fn rules() -> Rules {
    let denied = rule("denied", "blocked", "all").path("/a/denied");
    let set = rule_set(ALL_MATCH, [spaced(), denied]).unwrap();
    Rules::new(set, |rule| Ok(RateLimiter::new(rule.plan()))).unwrap()
}

/// Sends a request, and returns its status. Returns `None` if the client gives up first, which it
/// does after `patience`.
async fn request(rules: &Rules, path: &str, patience: Duration) -> Option<StatusCode> {
    timeout(patience, to(path).send(rules)).await.ok().map(|verdict| verdict.status)
}

async fn fill_and_abandon(rules: &Rules, path: &str) {
    let statuses = join_all((0..11).map(|_| request(rules, path, SECOND / 100))).await;
    assert_eq!(statuses.iter().flatten().count(), 1);
}

#[tokio::test(start_paused = true)]
async fn abandoned_requests_do_not_delay_later_requests_even_after_the_rules_are_reloaded() {
    let rules = rules();
    fill_and_abandon(&rules, "/a").await;
    rules.reconfigure(rule_set(ALL_MATCH, [spaced()]).unwrap()).unwrap();
    for _ in 0..12 {
        assert_eq!(request(&rules, "/a", SECOND + SECOND / 100).await, Some(StatusCode::OK));
    }
}

#[tokio::test(start_paused = true)]
async fn abandoned_requests_in_one_keys_queue_do_not_delay_another_key() {
    let rules = rules();
    fill_and_abandon(&rules, "/a").await;
    assert_eq!(request(&rules, "/b", SECOND / 100).await, Some(StatusCode::OK));
}

#[tokio::test(start_paused = true)]
async fn a_request_denied_by_another_rule_neither_uses_nor_frees_a_place_in_the_leaky_queue() {
    let rules = rules();
    fill_and_abandon(&rules, "/a").await;
    for _ in 0..20 {
        assert_eq!(request(&rules, "/a/denied", SECOND).await, Some(StatusCode::TOO_MANY_REQUESTS));
    }

    let statuses = join_all((0..20).map(|_| request(&rules, "/a", 60 * SECOND))).await;
    assert_eq!(statuses.iter().filter(|status| **status == Some(StatusCode::OK)).count(), 10);
}

#[tokio::test(start_paused = true)]
async fn a_rule_stops_delaying_requests_when_a_reload_makes_it_a_shadow_rule() {
    let rules = rules();
    rules.reconfigure(rule_set(ALL_MATCH, [spaced().shadow()]).unwrap()).unwrap();
    for _ in 0..20 {
        assert_eq!(request(&rules, "/a", SECOND / 100).await, Some(StatusCode::OK));
    }
    // A shadow rule only counts what it would do. This one would have allowed one request, queued
    // 10, and denied the other 9.
    assert_eq!(rules.stats()[0].denied, 9);
}

proptest! {
    #[test]
    fn requests_stay_a_second_apart_no_matter_which_clients_disconnect(
        clients in prop::collection::vec((0..5_000_u64, 1..12_000_u64), 1..40),
    ) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().start_paused(true).build().unwrap().block_on(async {
            let rules = &rules();
            let starts = clients.iter().map(|(arrival, patience)| async move {
                sleep(Duration::from_millis(*arrival)).await;
                let status = request(rules, "/a", Duration::from_millis(*patience)).await;
                (status == Some(StatusCode::OK)).then(Instant::now)
            });
            let mut starts: Vec<_> = join_all(starts).await.into_iter().flatten().collect();
            starts.sort_unstable();
            assert!(starts.windows(2).all(|pair| pair[1] - pair[0] >= SECOND), "{starts:?}");
        });
    }
}
