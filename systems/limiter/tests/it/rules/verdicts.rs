//! Tests the status and the headers that the rate limit rules return for a request.

use futures_util::FutureExt;
use proptest::prelude::*;
use proptest::sample::select;
use voussoir::ratelimit::{Limit, ManualClock, Plan, RateLimiter};
use voussoir::tower::{RateLimitLayer, RequestHead};

use super::support::{FIRST_MATCH, Request, frozen, rule, to};

proptest! {
    /// A single rule must give the same status and headers as `RateLimitLayer`, whether a request
    /// is allowed, denied, invalid, or missing its key.
    #[test]
    fn a_rule_gives_the_same_status_and_headers_as_rate_limit_layer(
        limit in select(&["2/h", "blocked", "unlimited"][..]),
        requests in prop::collection::vec((
            select(&["GET", "GET", "POST", "", "G T"][..]),
            select(&["/", "/ \"<>#ä", "http://a/b", "*", "", "login", "not a path"][..]),
            prop::option::weighted(0.8, select(&["ada", "bob"][..])),
        ), 1..24),
    ) {
        let rules = frozen(FIRST_MATCH, [rule("keys", limit, "header:x-key").missing("refuse")]);
        let plan = Plan::new("keys", limit.parse::<Limit>().unwrap());
        let limiter = RateLimiter::builder(plan).clock(&ManualClock::new()).build().unwrap();
        let layer = RateLimitLayer::by_key(limiter, |request| {
            Some(request.headers.get("x-key")?.to_str().ok()?.into())
        });

        for (method, target, key) in requests {
            let header = key.map(|key| ("x-key", key));
            let head = RequestHead::new(method, target).headers(header);
            let expected = layer.check(head).now_or_never().unwrap();

            let request = Request { method, headers: header.as_slice(), ..to(target) };
            let verdict = request.send_now(&rules);
            prop_assert_eq!(verdict.status, expected.status());
            prop_assert_eq!(verdict.headers, expected.into_header_map());
        }
    }
}

#[test]
fn an_ambiguous_path_gets_400_with_rate_limit_headers_and_no_store() {
    let rules = frozen(FIRST_MATCH, [rule("ids", "2/h", "segment:id").path("/{id}")]);
    let verdict = to(&format!("/%{}61", "25".repeat(100))).send_now(&rules);

    assert_eq!(verdict.status, 400);
    assert_eq!(verdict.headers["cache-control"], "no-store");
    assert_eq!(verdict.headers["ratelimit"], "\"ids\";r=1;t=1800");
}
