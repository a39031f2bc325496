//! The options of `RateLimitLayer`.

use std::collections::HashMap;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use http::{HeaderMap, StatusCode};
use tokio::time::{Instant, sleep};
use voussoir_core::{ManualClock, Nanos};
use voussoir_ratelimit::http::{HeaderStyle, QuotaPolicy, RateLimit, ResetFormat};
use voussoir_ratelimit::rules::{Rule, RuleDecision, RuleKey, RuleLimiter, RuleOrder, RuleSet};
use voussoir_ratelimit::shared::{
    LimitStore, SharedLimiter, SharedRules, StoreEntry, StoreReply, StoredState,
};
use voussoir_ratelimit::{KeyedLimiter, LeakyBucket, Limiter, ReconfigureMode, Tiers, TokenBucket};
use voussoir_tower::RateLimitLayer;

use crate::support::{get, header, send};

/// A limit of 2 requests per second, at a fixed time.
fn two_per_second() -> Limiter<TokenBucket, ManualClock> {
    Limiter::builder(TokenBucket::per_second(2)).clock(ManualClock::new()).build().unwrap()
}

/// Sends `count` requests, and returns how many were admitted.
async fn admitted(layer: &RateLimitLayer, count: usize) -> usize {
    let mut admitted = 0;
    for _ in 0..count {
        admitted += usize::from(send(layer, get("/")).await.status() == StatusCode::OK);
    }
    admitted
}

#[tokio::test]
async fn plans_have_their_own_limits_and_names() {
    let plans = Tiers::new([TokenBucket::per_second(2), TokenBucket::per_second(5)]);
    let limiter = KeyedLimiter::<String>::builder(plans).clock(ManualClock::new()).build();
    let limiter = Arc::new(limiter.unwrap());
    let layer = RateLimitLayer::by_key(Arc::clone(&limiter), |request| {
        request.headers.get("x-api-key")?.to_str().ok()
    })
    .names(["free", "pro"])
    .unwrap();
    limiter.set_tier("ada", 1, ReconfigureMode::KeepUsed).unwrap();

    for (key, quota, policy) in [("ada", 5, "\"pro\";q=5;w=1"), ("bob", 2, "\"free\";q=2;w=1")] {
        for index in 0..8 {
            let mut request = get("/");
            request.headers_mut().insert("x-api-key", key.parse().unwrap());
            let response = send(&layer, request).await;
            assert_eq!(response.status() == StatusCode::OK, index < quota, "{key}");
            assert_eq!(header(response.headers(), "ratelimit-policy"), policy);
        }
    }
}

#[tokio::test]
async fn rules_see_paths_and_attributes() {
    let login = Rule::new("login", "1/min".parse().unwrap(), RuleKey::all());
    let trial = Rule::new("trial", "3/min".parse().unwrap(), RuleKey::attribute("tenant"));
    let rules = [login.path("/login".parse().unwrap()), trial.attribute("plan", "trial")];
    let rules = RuleSet::new(RuleOrder::FirstMatch, rules).unwrap();
    let limiter = RuleLimiter::builder(rules).clock(ManualClock::new()).build().unwrap();
    let layer = RateLimitLayer::by_rules(limiter)
        .attribute("plan", |request| request.extensions.get::<[&str; 2]>().map(|it| it[0]))
        .attribute("tenant", |request| request.extensions.get::<[&str; 2]>().map(|it| it[1]));

    let requests = [
        ("/login", ["trial", "ada"], 1, "\"login\""),
        ("/", ["trial", "ada"], 3, "\"trial\""),
        ("/", ["trial", "bob"], 3, "\"trial\""),
        ("/", ["paid", "eve"], 6, ""),
    ];
    for (path, attributes, quota, name) in requests {
        for index in 0..6 {
            let mut request = get(path);
            request.extensions_mut().insert(attributes);
            let response = send(&layer, request).await;
            assert_eq!(response.status() == StatusCode::OK, index < quota, "{path} {attributes:?}");
            assert!(header(response.headers(), "ratelimit").starts_with(name));
        }
    }
}

/// Returns the names of the headers about limits, in alphabetical order.
fn names(headers: &HeaderMap) -> Vec<&str> {
    let mut names: Vec<_> = headers.keys().map(http::HeaderName::as_str).collect();
    names.sort_unstable();
    names
}

#[tokio::test]
async fn each_header_style_has_its_headers() {
    let x = ["x-ratelimit-limit", "x-ratelimit-remaining", "x-ratelimit-reset"];
    let draft_06 =
        ["ratelimit-limit", "ratelimit-policy", "ratelimit-remaining", "ratelimit-reset"];
    let styles: [(HeaderStyle, &[&str]); 6] = [
        (HeaderStyle::Draft11, &["ratelimit", "ratelimit-policy"]),
        (HeaderStyle::Draft07, &["ratelimit", "ratelimit-policy"]),
        (HeaderStyle::Draft06, &draft_06),
        (HeaderStyle::XRateLimit(ResetFormat::Delta), &x),
        (HeaderStyle::XRateLimit(ResetFormat::Epoch), &x),
        (HeaderStyle::None, &[]),
    ];
    for (style, expected) in styles {
        let layer = RateLimitLayer::new(two_per_second()).headers(style);
        let response = send(&layer, get("/")).await;
        assert_eq!(names(response.headers()), expected, "{style}");

        admitted(&layer, 1).await;
        let refused = send(&layer, get("/")).await;
        let mut expected = [expected, &["retry-after"]].concat();
        expected.sort_unstable();
        assert_eq!(names(refused.headers()), expected, "{style}");
        assert_eq!(header(refused.headers(), "retry-after"), "1");
    }
}

#[tokio::test]
async fn a_request_can_cost_more() {
    let limiter = Limiter::builder(TokenBucket::per_second(10)).clock(ManualClock::new());
    let layer = RateLimitLayer::new(limiter.build().unwrap())
        .cost(|request| if request.uri.path() == "/export" { 4 } else { 1 });
    for status in [StatusCode::OK, StatusCode::OK, StatusCode::TOO_MANY_REQUESTS] {
        assert_eq!(send(&layer, get("/export")).await.status(), status);
    }
    assert_eq!(admitted(&layer, 5).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_leaky_bucket_spaces_requests() {
    let bucket = LeakyBucket::per_second(5).queue(3);
    let limiter = Limiter::builder(bucket).build().unwrap();
    let layer = RateLimitLayer::new(limiter);
    let start = Instant::now();
    let requests = (0..6).map(|_| async {
        let status = send(&layer, get("/")).await.status();
        (status.as_u16(), start.elapsed().as_millis() / 10 * 10)
    });
    let answers = join_all(requests).await;
    assert_eq!(answers, [(200, 0), (200, 200), (200, 400), (200, 600), (429, 0), (429, 0)]);
}

#[tokio::test(start_paused = true)]
async fn a_shadow_limit_neither_refuses_nor_delays() {
    let denied = Arc::new(AtomicUsize::new(0));
    let seen = Arc::clone(&denied);
    let limiter = Limiter::builder(LeakyBucket::per_second(5).queue(3)).observer(move |event| {
        if let voussoir_ratelimit::observe::LimiterEvent::Decided { decision, .. } = event {
            seen.fetch_add(usize::from(!decision.is_allowed()), Ordering::Relaxed);
        }
    });
    let layer = RateLimitLayer::new(limiter.build().unwrap()).shadow();
    let start = Instant::now();
    assert_eq!(admitted(&layer, 10).await, 10);
    assert_eq!(start.elapsed(), Duration::ZERO);
    assert_eq!(denied.load(Ordering::Relaxed), 6);
}

/// A limiter that answers after 5 ms, like a shared store.
struct Remote(Limiter<TokenBucket, ManualClock>);

impl<Q: ?Sized> RateLimit<Q> for Remote {
    type Future = Pin<Box<dyn Future<Output = RuleDecision> + Send>>;

    fn check_async(&self, _: &Q, cost: u32) -> Self::Future {
        let decision = self.0.check_n(cost);
        Box::pin(async move {
            sleep(Duration::from_millis(5)).await;
            RuleDecision::new(0, Some(decision))
        })
    }

    fn quotas(&self) -> Vec<QuotaPolicy> {
        vec![QuotaPolicy::of("shared", &TokenBucket::per_second(2)).unwrap()]
    }
}

#[tokio::test(start_paused = true)]
async fn a_limiter_can_answer_later() {
    let layer = RateLimitLayer::new(Remote(two_per_second()));
    let responses = join_all((0..5).map(|_| send(&layer, get("/")))).await;
    let statuses: Vec<_> = responses.iter().map(|response| response.status().as_u16()).collect();
    assert_eq!(statuses, [200, 200, 429, 429, 429]);
    assert_eq!(header(responses[1].headers(), "ratelimit"), "\"shared\";r=0;t=1");
    assert_eq!(header(responses[2].headers(), "retry-after"), "1");
}

#[tokio::test]
async fn the_headers_describe_the_limit_that_refused() {
    let limit = |text: &str, name| {
        let limit: voussoir_ratelimit::Limit = text.parse().unwrap();
        let limiter = Limiter::builder(limit).clock(ManualClock::new()).build().unwrap();
        RateLimitLayer::new(limiter).names([name]).unwrap()
    };
    let layers = tower::layer::util::Stack::new(limit("1/min", "inner"), limit("3/min", "outer"));
    for (status, state) in [
        (StatusCode::OK, "\"inner\";r=0;t=60"),
        (StatusCode::TOO_MANY_REQUESTS, "\"inner\";r=0;t=60"),
        (StatusCode::TOO_MANY_REQUESTS, "\"inner\";r=0;t=60"),
        (StatusCode::TOO_MANY_REQUESTS, "\"outer\";r=0;t=20"),
    ] {
        let response = send(&layers, get("/")).await;
        assert_eq!(response.status(), status);
        assert_eq!(header(response.headers(), "ratelimit"), state);
    }
}

/// A store in memory, at a fixed time.
#[derive(Clone, Default)]
struct Store(Arc<Mutex<HashMap<String, StoredState>>>);

impl LimitStore for Store {
    type Error = Infallible;

    async fn check(&self, entries: &[StoreEntry], cost: u32) -> Result<StoreReply, Infallible> {
        let mut states = self.0.lock().unwrap();
        let before = entries.iter().map(|entry| states.remove(&entry.key).unwrap_or_default());
        let reply = StoreReply { now: Nanos::ZERO, states: before.collect() };
        let mut after = reply.clone();
        let _ = after.decide(entries, cost);
        states.extend(entries.iter().map(|entry| entry.key.clone()).zip(after.states));
        Ok(reply)
    }

    async fn reset(&self, _: &[StoreEntry]) -> Result<(), Infallible> {
        unreachable!("the layer resets no limits")
    }
}

#[tokio::test]
async fn limiters_with_a_store_work_like_local_ones() {
    let store = Store::default();
    let process = || {
        let limiter = SharedLimiter::builder(store.clone(), TokenBucket::per_second(3)).build();
        RateLimitLayer::by_key(limiter.unwrap(), |request| {
            request.headers.get("x-api-key")?.to_str().ok()
        })
    };
    let (one, other) = (process(), process());
    for index in 0..6 {
        let mut request = get("/");
        request.headers_mut().insert("x-api-key", "ada".parse().unwrap());
        let response = send(if index % 2 == 0 { &one } else { &other }, request).await;
        let expected = if index < 3 { StatusCode::OK } else { StatusCode::TOO_MANY_REQUESTS };
        assert_eq!(response.status(), expected);
        assert_eq!(header(response.headers(), "ratelimit-policy"), "\"default\";q=3;w=1");
    }

    let rule = Rule::new("login", "1/min".parse().unwrap(), RuleKey::all());
    let rule = rule.path("/login".parse().unwrap());
    let rules = RuleSet::new(RuleOrder::FirstMatch, [rule]).unwrap();
    let rules = SharedRules::builder(store, rules).secret("test").build().unwrap();
    let layer = RateLimitLayer::by_rules(rules);
    assert_eq!(send(&layer, get("/login")).await.status(), StatusCode::OK);
    assert_eq!(send(&layer, get("/login")).await.status(), StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(send(&layer, get("/")).await.status(), StatusCode::OK);
}
