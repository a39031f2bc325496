//! Rules: which of them apply, what they count, and that no spelling of a request evades them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use voussoir_core::{ManualClock, Nanos};
use voussoir_ratelimit::ReconfigureMode;
use voussoir_ratelimit::client_key::ClientKey;
use voussoir_ratelimit::observe::LimiterEvent;
use voussoir_ratelimit::rules::{
    MissingKey, PathPattern, Rule, RuleDecision, RuleKey, RuleLimiter, RuleOrder, RuleRequest,
    RuleSet,
};

use crate::support::RequestInfo;

fn rule(name: &str, limit: &str, key: &str) -> Rule {
    Rule::new(name, limit.parse().expect(limit), key.parse().expect(key))
}

fn path(text: &str) -> PathPattern {
    text.parse().expect(text)
}

fn limiter(order: RuleOrder, rules: impl IntoIterator<Item = Rule>) -> RuleLimiter<ManualClock> {
    let set = RuleSet::new(order, rules).expect("valid");
    RuleLimiter::builder(set).clock(ManualClock::new()).build().expect("valid")
}

fn client(text: &str) -> ClientKey {
    ClientKey::new(text.parse().expect(text))
}

fn to(path: &str) -> RequestInfo<'_> {
    RequestInfo {
        method: "GET",
        path,
        client: Some(client("203.0.113.7")),
        ..RequestInfo::default()
    }
}

/// Returns the name of the rule that decided.
fn name(limiter: &RuleLimiter<ManualClock>, decision: RuleDecision) -> Option<&str> {
    limiter.rule(&decision).map(Rule::name)
}

/// Returns how many of ten requests are allowed.
fn passing(limiter: &RuleLimiter<ManualClock>, request: &RequestInfo<'_>) -> usize {
    (0..10).filter(|_| limiter.check(request).is_allowed()).count()
}

#[test]
fn the_first_rule_that_applies_decides_alone() {
    let limiter = limiter(
        RuleOrder::FirstMatch,
        [
            rule("login", "2/h", "client").method("POST").path(path("/login")),
            rule("rest", "5/h", "client"),
        ],
    );
    let login = RequestInfo { method: "POST", ..to("/login") };
    assert_eq!(name(&limiter, limiter.check(&login)), Some("login"));
    assert_eq!((passing(&limiter, &login), passing(&limiter, &to("/login"))), (1, 5));
}

#[test]
fn a_request_without_a_rule_is_allowed() {
    let limiter = limiter(RuleOrder::FirstMatch, [rule("a", "1/h", "all").path(path("/a"))]);
    let decision = limiter.check(&to("/b"));
    assert!(decision.is_allowed() && !decision.is_key_missing());
    assert!(limiter.rule(&decision).is_none() && decision.decision().is_none());
    assert_eq!(decision.retry_after(), None);
}

#[test]
fn if_one_of_all_rules_denies_a_request_no_rule_counts_it() {
    for flip in [false, true] {
        let mut rules = [rule("5", "5/h", "client"), rule("2", "2/h", "client").path(path("/a"))];
        if flip {
            rules.reverse();
        }
        let limiter = limiter(RuleOrder::AllMatch, rules);
        let decision = limiter.check(&to("/a"));
        assert_eq!(name(&limiter, decision), Some("2"), "the fewest left");
        assert_eq!(decision.decision().map(|decision| decision.remaining()), Some(1));
        assert_eq!(passing(&limiter, &to("/a")), 1);
        assert_eq!(name(&limiter, limiter.check(&to("/a"))), Some("2"));
        assert_eq!(passing(&limiter, &to("/b")), 3, "two of five were taken, and none refused");
        assert_eq!(limiter.len(), 2);
    }
}

#[test]
fn an_impossible_cost_is_the_strictest_denial() {
    let limiter =
        limiter(RuleOrder::AllMatch, ["5/h", "2/h"].map(|limit| rule(limit, limit, "all")));
    assert!(limiter.check_n(&to("/"), 2).is_allowed());
    let never = limiter.check_n(&to("/"), 4);
    assert_eq!(name(&limiter, never), Some("2/h"));
    assert_eq!((never.is_allowed(), never.retry_after()), (false, None));
}

#[test]
fn the_longest_wait_is_the_strictest_denial() {
    let rules = ["1/s", "1/h", "1/min"].map(|limit| rule(limit, limit, "all"));
    let limiter = limiter(RuleOrder::AllMatch, rules);
    assert!(limiter.check_at(Nanos::ZERO, &to("/")).is_allowed());
    let refused = limiter.check_at(Nanos::ZERO, &to("/"));
    assert_eq!(name(&limiter, refused), Some("1/h"));
    let wait = refused.retry_after().expect("an end");
    assert!(
        !limiter.check_at(Nanos::from_nanos(wait.as_nanos() as u64 - 1), &to("/")).is_allowed()
    );
    assert!(limiter.check_at(Nanos::from_duration(wait), &to("/")).is_allowed());
}

#[test]
fn shadow_rules_report_and_never_deny() {
    for order in [RuleOrder::FirstMatch, RuleOrder::AllMatch] {
        let seen = Arc::new(Mutex::new(BTreeMap::new()));
        let rules = [
            rule("tried out", "1/h", "client").shadow(true),
            rule("refuses without a key", "1/h", "header:no")
                .missing(MissingKey::Refuse)
                .shadow(true),
            rule("in force", "3/h", "client"),
        ];
        let set = RuleSet::new(order, rules).expect("valid");
        let builder = RuleLimiter::builder(set).clock(ManualClock::new());
        let limiter = builder.observer(count(&seen)).build().expect("valid");
        assert_eq!(passing(&limiter, &to("/")), 3);
        assert_eq!(name(&limiter, limiter.check(&to("/"))), Some("in force"));
        let expected = [
            ("in force: allowed", 3),
            ("in force: denied", 8),
            ("refuses without a key: key_missing, shadow", 11),
            ("tried out: allowed, shadow", 1),
            ("tried out: denied, shadow", 10),
        ];
        let expected = expected.map(|(line, count)| (line.to_owned(), count));
        assert_eq!(*seen.lock().expect("no panic before"), BTreeMap::from(expected), "{order:?}");
    }
}

/// Returns an observer that counts equal events.
fn count(
    seen: &Arc<Mutex<BTreeMap<String, u32>>>,
) -> impl Fn(&LimiterEvent<'_>) + Send + Sync + 'static {
    let seen = Arc::clone(seen);
    move |event| {
        let (LimiterEvent::Decided { rule: Some(rule), shadow, .. }
        | LimiterEvent::KeyMissing { rule, shadow }) = event
        else {
            panic!("an event without a rule")
        };
        let shadow = if *shadow { ", shadow" } else { "" };
        let line = format!("{rule}: {}{shadow}", event.outcome());
        *seen.lock().expect("no panic before").entry(line).or_default() += 1;
    }
}

#[test]
fn each_kind_of_key_separates_its_values() {
    let limiter =
        |key| limiter(RuleOrder::FirstMatch, [rule("r", "1/h", key).path(path("/{id}/*"))]);
    let plain =
        RequestInfo { headers: &[("X-Key", "a")], attributes: &[("tenant", "a")], ..to("/a/1") };
    let other_client = RequestInfo { client: Some(client("203.0.113.8")), ..plain };
    let other_header = RequestInfo { headers: &[("x-key", "b")], ..plain };
    let other_attribute = RequestInfo { attributes: &[("tenant", "b")], ..plain };
    let other_segment = RequestInfo { path: "/b/1", ..plain };
    let others = [other_client, other_header, other_attribute, other_segment];
    for (key, own) in [
        ("all", [false; 4]),
        ("client", [true, false, false, false]),
        ("header:x-key", [false, true, false, false]),
        ("attribute:tenant", [false, false, true, false]),
        ("segment:id", [false, false, false, true]),
        ("client+segment:id", [true, false, false, true]),
        ("header:X-KEY+attribute:tenant", [false, true, true, false]),
    ] {
        for (other, own) in others.iter().zip(own) {
            let limiter = limiter(key);
            assert!(limiter.check(&plain).is_allowed());
            assert!(!limiter.check(&plain).is_allowed());
            assert_eq!(limiter.check(other).is_allowed(), own, "{key}: {other:?}");
        }
    }
}

#[test]
fn parts_of_a_key_do_not_run_into_each_other() {
    let limiter = limiter(RuleOrder::FirstMatch, [rule("r", "1/h", "header:a+header:b")]);
    for headers in [[("a", "xy"), ("b", "z")], [("a", "x"), ("b", "yz")], [("a", "xyz"), ("b", "")]]
    {
        assert!(
            limiter.check(&RequestInfo { headers: &headers, ..to("/") }).is_allowed(),
            "{headers:?}"
        );
    }
    let segments = rule("r", "1/h", "segment:a+segment:b").path(path("/{a}/{b}"));
    let limiter = self::limiter(RuleOrder::FirstMatch, [segments]);
    for path in ["/xy/z", "/x/yz"] {
        assert!(limiter.check(&to(path)).is_allowed(), "{path}");
    }
}

#[test]
fn escaping_a_path_neither_evades_a_rule_nor_gives_a_new_key() {
    let limiter = limiter(
        RuleOrder::FirstMatch,
        [
            rule("user", "1/h", "segment:id").path(path("/users/{id}")),
            rule("login", "1/h", "all").path(path("/login")),
        ],
    );
    let long = "x".repeat(100);
    let escaped = "%78".repeat(100);
    for (first, others) in [
        ("/users/7".to_owned(), vec!["/users/%37", "//users//7/", "/%75sers/7?x=1", "/users/7#x"]),
        (
            "/login".to_owned(),
            vec!["/%6Cogin", "/%6cogin", "//login", "/login/", "/login?", "login"],
        ),
        (format!("/users/{long}"), vec![&format!("/users/{escaped}")]),
    ] {
        assert!(limiter.check(&to(&first)).is_allowed());
        for other in others {
            assert!(!limiter.check(&to(other)).is_allowed(), "{other}");
        }
    }
    for different in ["/users/70", "/users/%377", "/Users/7", "/users/7%2F"] {
        assert!(limiter.check(&to(different)).is_allowed(), "{different}");
    }
}

#[test]
fn a_missing_key_is_shared_refused_or_skipped_as_asked() {
    let with = |missing| {
        let special = rule("special", "2/h", "header:x-key").missing(missing);
        // Unless the special rule can skip requests, the other one could never be reached.
        let rest = rule("rest", "5/h", "all");
        let rest = (missing == MissingKey::Skip).then_some(rest);
        limiter(RuleOrder::FirstMatch, [special].into_iter().chain(rest))
    };
    let shared = with(MissingKey::Share);
    assert_eq!(passing(&shared, &to("/")), 2);
    assert_eq!(
        passing(&shared, &RequestInfo { headers: &[("x-key", "")], ..to("/") }),
        2,
        "empty is a key"
    );
    assert_eq!(passing(&with(MissingKey::Skip), &to("/")), 5);

    for order in [RuleOrder::FirstMatch, RuleOrder::AllMatch] {
        let special = rule("special", "2/h", "header:x-key").missing(MissingKey::Refuse);
        let refusing = limiter(order, [rule("rest", "5/h", "all").path(path("/a")), special]);
        let refused = refusing.check(&to("/"));
        assert!(!refused.is_allowed() && refused.is_key_missing());
        assert_eq!(name(&refusing, refused), Some("special"));
        assert_eq!((refused.decision().is_none(), refused.retry_after()), (true, None));
    }
}

#[test]
fn headers_and_attributes_are_conditions() {
    let limiter = limiter(
        RuleOrder::FirstMatch,
        [rule("free", "1/h", "all").header("x-plan", "free").attribute("region", "eu")],
    );
    let free =
        RequestInfo { headers: &[("X-Plan", "free")], attributes: &[("region", "eu")], ..to("/") };
    assert_eq!(passing(&limiter, &free), 1);
    assert_eq!(passing(&limiter, &RequestInfo { headers: &[("x-plan", "paid")], ..free }), 10);
    assert_eq!(passing(&limiter, &RequestInfo { headers: &[], ..free }), 10);
    assert_eq!(passing(&limiter, &RequestInfo { attributes: &[("region", "us")], ..free }), 10);
}

#[test]
fn a_new_rule_takes_over_the_states_of_the_same_name_and_key() {
    for order in [RuleOrder::FirstMatch, RuleOrder::AllMatch] {
        let before = [
            rule("kept", "10/h", "client").path(path("/kept")),
            rule("by another key", "10/h", "client").path(path("/key/{id}")),
            rule("moved", "10/h", "segment:id").path(path("/old/{id}")),
            rule("gone", "10/h", "client").path(path("/gone")),
        ];
        let mut limiter = limiter(order, before);
        let paths = ["/kept", "/key/7", "/old/7", "/gone"];
        for path in paths {
            assert!(limiter.check_n(&to(path), 7).is_allowed());
        }
        let now = [
            rule("new", "5/h", "client").path(path("/gone")),
            rule("kept", "20/h", "client").path(path("/kept/*")).max_keys(1),
            rule("by another key", "10/h", "all").path(path("/key/{id}")),
            rule("moved", "10/h", "segment:id").path(path("/old/{id}/*")),
        ];
        let set = RuleSet::new(order, now).expect("valid");
        limiter.reconfigure(set, ReconfigureMode::KeepUsed).expect("valid");
        let left = paths.map(|path| {
            let decision = limiter.check_n(&to(path), 0).decision().expect("a rule applies");
            (decision.limit(), decision.remaining())
        });
        assert_eq!(left, [(20, 13), (10, 10), (10, 10), (5, 5)], "{order:?}");
        let other = RequestInfo { client: Some(client("203.0.113.8")), ..to("/kept") };
        assert_eq!(limiter.check(&other).decision().expect("a rule").remaining(), 19);
        let set = RuleSet::new(RuleOrder::AllMatch, [rule("a", "1/h", "all")]).expect("valid");
        limiter.reconfigure(set, ReconfigureMode::KeepRemaining).expect("valid");
        assert_eq!(
            (limiter.rules().order(), passing(&limiter, &to("/"))),
            (RuleOrder::AllMatch, 1)
        );
    }
}

/// Returns how many rules for all requests a set can contain.
fn asked(order: RuleOrder) -> usize {
    if order == RuleOrder::FirstMatch { 1 } else { usize::MAX }
}

#[test]
fn a_clock_set_back_locks_nobody_out() {
    for order in [RuleOrder::FirstMatch, RuleOrder::AllMatch] {
        let clock = ManualClock::new();
        clock.set(Nanos::from_secs(100_000));
        let rules = ["2/s", "3/s"].map(|limit| rule(limit, limit, "client"));
        let set = RuleSet::new(order, rules.into_iter().take(asked(order))).expect("valid");
        let limiter = RuleLimiter::builder(set).clock(clock.clone()).build().expect("valid");
        assert!(limiter.check_n(&to("/"), 2).is_allowed());
        clock.set(clock.now().saturating_sub(Duration::from_secs(24 * 3600)));
        // Each denial repairs the state of one rule.
        assert!(!limiter.check(&to("/")).is_allowed());
        assert!(!limiter.check(&to("/")).is_allowed());
        clock.advance(Duration::from_secs(1));
        assert!(limiter.check_n(&to("/"), 2).is_allowed(), "{order:?}");
    }
}

#[test]
fn threads_are_allowed_exactly_the_lowest_limit() {
    for threads in [2, 4, 8, 16] {
        for order in [RuleOrder::FirstMatch, RuleOrder::AllMatch] {
            let rules = ["100/h", "1000/h"].map(|limit| rule(limit, limit, "all"));
            let limiter = limiter(order, rules.into_iter().take(asked(order)));
            let admitted = on_threads(threads, |_| {
                (0..500).filter(|_| limiter.check(&to("/")).is_allowed()).count()
            });
            assert_eq!(admitted, 100, "{order:?}, {threads} threads");
        }
    }
}

/// Runs `work` on threads that start together, with their numbers, and returns the sum of the results.
fn on_threads(threads: usize, work: impl Fn(usize) -> usize + Sync) -> usize {
    let (work, start) = (&work, &std::sync::Barrier::new(threads));
    std::thread::scope(|scope| {
        let begin = |number| {
            move || {
                start.wait();
                work(number)
            }
        };
        let threads: Vec<_> = (0..threads).map(|number| scope.spawn(begin(number))).collect();
        threads.into_iter().map(|thread| thread.join().expect("no panic")).sum()
    })
}

/// The remaining requests of each rule, as the observer sees them.
type Left = Arc<Mutex<BTreeMap<String, u32>>>;

fn record(left: &Left) -> impl Fn(&LimiterEvent<'_>) + Send + Sync + 'static {
    let left = Arc::clone(left);
    move |event| {
        if let LimiterEvent::Decided { decision, rule: Some(rule), .. } = event {
            let remaining = decision.remaining();
            left.lock().expect("no panic before").insert((*rule).to_owned(), remaining);
        }
    }
}

/// A request that lets other threads run between the steps of a decision.
struct Yielding<'a>(RequestInfo<'a>);

impl RuleRequest for Yielding<'_> {
    fn method(&self) -> &str {
        self.0.method
    }

    fn path(&self) -> &str {
        self.0.path
    }

    fn client(&self) -> Option<ClientKey> {
        std::thread::yield_now();
        self.0.client
    }

    fn attribute(&self, name: &str) -> Option<&str> {
        std::thread::yield_now();
        self.0.attribute(name)
    }
}

/// Clients share some keys and not others. Each rule must count exactly the allowed requests.
#[test]
fn rules_with_shared_keys_count_exactly_the_allowed_requests() {
    for round in 0..rounds() {
        let threads = [2, 4, 8, 16][round % 4];
        let left = Left::default();
        let rules = [
            rule("by client", "40/h", "client"),
            rule("of all", "90/h", "all"),
            rule("by tenant", "sliding 55/h", "attribute:tenant"),
            rule("by both", "log 30/h", "client+attribute:tenant"),
        ];
        let set = RuleSet::new(RuleOrder::AllMatch, rules).expect("valid");
        let builder = RuleLimiter::builder(set).clock(ManualClock::new());
        let limiter = builder.observer(record(&left)).build().expect("valid");
        let request = |client: &str, tenant| {
            let client = Some(self::client(client));
            Yielding(RequestInfo { client, attributes: tenant, ..to("/") })
        };
        let who = [
            ("203.0.113.1", &[("tenant", "a")]),
            ("203.0.113.1", &[("tenant", "b")]),
            ("203.0.113.2", &[("tenant", "a")]),
            ("203.0.113.2", &[("tenant", "b")]),
        ];
        let passed = [const { std::sync::atomic::AtomicU32::new(0) }; 4];
        on_threads(threads, |number| {
            (0..200).map(|turn| (number + turn) % who.len()).for_each(|of| {
                let cost = 1 + (number % 2) as u32;
                if limiter.check_n(&request(who[of].0, who[of].1), cost).is_allowed() {
                    passed[of].fetch_add(cost, std::sync::atomic::Ordering::Relaxed);
                }
            });
            0
        });
        let [a1, b1, a2, b2] = passed.map(std::sync::atomic::AtomicU32::into_inner);
        let expected = [
            (0, [40 - (a1 + b1), 55 - (a1 + a2), 30 - a1]),
            (1, [40 - (a1 + b1), 55 - (b1 + b2), 30 - b1]),
            (2, [40 - (a2 + b2), 55 - (a1 + a2), 30 - a2]),
            (3, [40 - (a2 + b2), 55 - (b1 + b2), 30 - b2]),
        ];
        for (of, [by_client, by_tenant, by_both]) in expected {
            assert!(limiter.check_n(&request(who[of].0, who[of].1), 0).is_allowed());
            let left = left.lock().expect("no panic before");
            assert_eq!(left["by client"], by_client, "{threads} threads");
            assert_eq!(left["of all"], 90 - (a1 + b1 + a2 + b2), "{threads} threads");
            assert_eq!(left["by tenant"], by_tenant, "{threads} threads");
            assert_eq!(left["by both"], by_both, "{threads} threads");
        }
        // No request was denied too early: each has one limit that is used up.
        for (of, [by_client, by_tenant, by_both]) in expected {
            let all = 90 - (a1 + b1 + a2 + b2);
            let least = by_client.min(by_tenant).min(by_both).min(all);
            assert_eq!(least, 0, "{:?}, {threads} threads", who[of]);
        }
    }
}

/// One client sends three requests, of which its own limit allows one. If the denied ones took tokens
/// from the shared limit for a moment, the other client would sometimes be denied.
#[test]
fn denied_requests_never_take_shared_tokens() {
    for round in 0..20 * rounds() {
        let rules = [rule("of all", "2/h", "all"), rule("by client", "1/h", "client")];
        let limiter = limiter(RuleOrder::AllMatch, rules);
        let admitted = on_threads(4, |number| {
            let address = if number == round % 4 { "203.0.113.2" } else { "203.0.113.1" };
            let client = Some(client(address));
            usize::from(limiter.check(&Yielding(RequestInfo { client, ..to("/") })).is_allowed())
        });
        assert_eq!(admitted, 2, "round {round}");
    }
}

/// Keys without room share a state. The limit still holds, and denied requests return their tokens.
#[test]
fn keys_without_room_share_an_exact_limit() {
    for round in 0..rounds() {
        let threads = [2, 4, 8, 16][round % 4];
        let left = Left::default();
        let rules = [
            rule("of each", "1000/h", "client"),
            rule("without room", "40/h", "client").max_keys(1),
        ];
        let set = RuleSet::new(RuleOrder::AllMatch, rules).expect("valid");
        let builder = RuleLimiter::builder(set).clock(ManualClock::new());
        let limiter = builder.observer(record(&left)).build().expect("valid");
        let request = |last| {
            let address = std::net::Ipv4Addr::new(203, 0, 113, last);
            RequestInfo { client: Some(ClientKey::new(address.into())), ..to("/") }
        };
        // This key takes the only room.
        assert!(limiter.check(&request(0)).is_allowed());
        let admitted = on_threads(threads, |number| {
            let request = Yielding(request(1 + number as u8));
            (0..100).filter(|_| limiter.check(&request).is_allowed()).count()
        });
        assert_eq!(admitted, 40, "{threads} threads");
        let counted = (1..=threads as u8).map(|client| {
            assert!(limiter.check_n(&request(client), 0).is_allowed());
            let left = left.lock().expect("no panic before");
            assert_eq!(left["without room"], 0);
            1000 - left["of each"]
        });
        assert_eq!(counted.sum::<u32>(), 40, "{threads} threads");
    }
}

fn rounds() -> usize {
    crate::size(40, 400)
}

/// The observer can use the limiter, and it can be slow.
#[test]
fn observers_run_without_locks() {
    type Asked = (OnceLock<RuleLimiter<ManualClock>>, Mutex<u32>);
    let asked = Arc::new(Asked::default());
    let observer = {
        let asked = Arc::clone(&asked);
        move |_: &LimiterEvent<'_>| {
            let depth = {
                let mut depth = asked.1.lock().expect("no panic before");
                *depth += 1;
                *depth
            };
            if depth < 5 {
                let _ = asked.0.get().expect("built").check(&to("/"));
            }
        }
    };
    let set = RuleSet::new(RuleOrder::AllMatch, [rule("all", "10/h", "all")]).expect("valid");
    let builder = RuleLimiter::builder(set).clock(ManualClock::new()).observer(observer);
    asked.0.set(builder.build().expect("valid")).expect("once");
    assert!(asked.0.get().expect("built").check(&to("/")).is_allowed());
    assert_eq!(*asked.1.lock().expect("no panic"), 5);
}

/// The clock moves between two readings.
#[test]
fn a_decision_of_several_rules_reads_the_clock_once() {
    #[derive(Clone, Debug, Default)]
    struct Hasty(Arc<std::sync::atomic::AtomicU64>);
    impl voussoir_core::internal::ReadClock for Hasty {
        fn now(&self) -> Nanos {
            Nanos::from_millis(self.0.fetch_add(500, std::sync::atomic::Ordering::Relaxed))
        }
    }
    let rules = ["1/s burst 3", "1000/h"].map(|limit| rule(limit, limit, "all"));
    let set = RuleSet::new(RuleOrder::AllMatch, rules).expect("valid");
    let limiter = RuleLimiter::builder(set).clock(Hasty::default()).build().expect("valid");
    let admitted = (0..200).filter(|_| limiter.check(&to("/")).is_allowed()).count();
    // With one reading per request, they are 500 ms apart: a burst of 3, then one per second.
    assert_eq!(admitted, 3 + 99);
}

#[test]
fn invalid_rules_are_rejected_by_name() {
    for (rules, message) in [
        (vec![rule("", "1/s", "all")], "rule ``: invalid name \"\": expected 1 to 128 printable"),
        (
            vec![rule("é", "1/s", "all")],
            "rule `é`: invalid name \"é\": expected 1 to 128 printable",
        ),
        (
            vec![rule("a", "1/s", "all"), rule("a", "2/s", "all")],
            "rule `a`: invalid name \"a\": expected unique names",
        ),
        (
            vec![rule("a", "1/s", "all").max_keys(0)],
            "rule `a`: invalid max_keys 0: expected 1 or more",
        ),
        (
            vec![rule("a", "1/s", "segment:id")],
            "rule `a`: invalid key segment:id: expected a path that contains {id}",
        ),
        (
            vec![rule("a", "1/s", "segment:id").path(path("/{user}"))],
            "rule `a`: invalid key segment:id: expected a path that contains {id}",
        ),
        (
            vec![rule("a", "1/s", "all").method("GET, POST")],
            "rule `a`: invalid methods \"GET, POST\": expected a method such as GET",
        ),
        (
            vec![rule("a", "1/s", "all").header("x plan", "free")],
            "rule `a`: invalid headers \"x plan\": expected a name such as x-plan",
        ),
        (
            vec![rule("a", "1/s", "all").header("x-plan", "free").header("X-Plan", "paid")],
            "rule `a`: invalid headers \"x-plan\": expected each name once",
        ),
        (
            vec![Rule::new("a", "1/s".parse().expect("valid"), RuleKey::header("a b"))],
            "rule `a`: invalid key header:a b: expected visible ASCII characters",
        ),
    ] {
        let error = RuleSet::new(RuleOrder::FirstMatch, rules).unwrap_err().to_string();
        assert!(error.starts_with(message), "{error}");
    }
}

#[test]
fn a_rule_that_is_never_reached_is_refused() {
    let all = || rule("before", "1/s", "client");
    let one = || rule("a", "1/s", "client");
    let api = || all().path(path("/api/*"));
    for (before, behind) in [
        (all(), one()),
        (all(), one().method("GET").path(path("/a")).header("x", "y").attribute("a", "b")),
        (all(), one().shadow(true)),
        (api(), one().path(path("/api"))),
        (api(), one().path(path("/%61pi/{x}/*"))),
        (all().path(path("/{a}/b")), one().path(path("/{b}/b"))),
        (all().path(path("/{a}")), one().path(path("/b")).method("POST")),
        (all().method("get").method("POST"), one().method("Head")),
        (all().header("X-Plan", "free"), one().header("x-plan", "free").attribute("a", "b")),
        (all().attribute("a", "b"), one().attribute("a", "b").attribute("c", "d")),
        (rule("before", "1/s", "all").missing(MissingKey::Skip), one()),
    ] {
        let rules = || [before.clone(), behind.clone()];
        let error = RuleSet::new(RuleOrder::FirstMatch, rules()).unwrap_err().to_string();
        assert_eq!(
            error,
            "rule `a`: invalid position 2: expected a position before `before`, which always decides",
        );
        assert!(RuleSet::new(RuleOrder::AllMatch, rules()).is_ok());
    }
    for (before, behind) in [
        (all().shadow(true), one()),
        (rule("before", "1/s", "header:x").missing(MissingKey::Skip), one()),
        (api(), one()),
        (api(), one().path(path("/*"))),
        (api(), one().path(path("/{api}/*"))),
        (all().path(path("/a/{b}/*")), one().path(path("/a/*"))),
        (all().path(path("/a/{b}")), one().path(path("/a/*"))),
        (all().path(path("/a")), one().path(path("/a/{b}"))),
        (all().method("GET"), one()),
        (all().method("GET"), one().method("GET").method("POST")),
        (all().header("x", "y"), one().header("x", "z")),
        (all().header("x", "y"), one().attribute("x", "y")),
        (all().attribute("x", "y"), one()),
    ] {
        let rules = [before.clone(), behind.clone()];
        assert!(RuleSet::new(RuleOrder::FirstMatch, rules).is_ok(), "{before:?} {behind:?}");
    }
}

#[test]
fn a_key_can_be_read_from_its_text() {
    for text in ["all", "client", "header:x-api-key", "attribute:a:b", "client+segment:id"] {
        assert_eq!(text.parse::<RuleKey>().expect(text).to_string(), text);
    }
    assert_eq!(" client + header:a ".parse(), Ok(RuleKey::client().and(RuleKey::header("a"))));
    for (text, given) in [
        ("", "``"),
        ("ip", "`ip`"),
        ("client+", "``"),
        ("client+all", "`all`"),
        ("header:", "`header:`"),
        ("hedaer:a", "`hedaer:a`"),
    ] {
        let error = text.parse::<RuleKey>().unwrap_err();
        assert_eq!((error.given(), error.option()), (given, "key"), "{text}");
        assert!(error.expected().starts_with("all, or client"), "{error}");
    }
}

#[cfg(feature = "http")]
#[test]
fn http_requests_are_limited_and_get_headers() {
    use voussoir_ratelimit::http::HeaderStyle;

    let limiter = limiter(
        RuleOrder::FirstMatch,
        [rule("login", "1/h", "client+header:x-key").method("POST").path(path("/login"))],
    );
    let request = RequestInfo { method: "POST", headers: &[("X-Key", "a")], ..to("/login?next=/") };
    let mut headers = http::HeaderMap::new();
    assert!(limiter.check(&request).is_allowed());
    limiter.write_headers(&limiter.check(&request), HeaderStyle::Draft11, &mut headers);
    assert_eq!(headers["ratelimit-policy"], "\"login\";q=1;w=3600");
    assert_eq!(headers["ratelimit"], "\"login\";r=0;t=3600");
    assert_eq!(headers["retry-after"], "3600");

    let mut headers = http::HeaderMap::new();
    let decision = limiter.check(&to("/other"));
    limiter.write_headers(&decision, HeaderStyle::Draft11, &mut headers);
    assert!(headers.is_empty());
}

/// If one rule denies a request, the other must return the tokens to the state from which it took them.
#[test]
fn tokens_return_to_the_state_that_keys_without_room_share() {
    const TENANTS: [&[(&str, &str)]; 5] =
        [&[("x-t", "0")], &[("x-t", "1")], &[("x-t", "2")], &[("x-t", "3")], &[("x-t", "4")]];
    for _ in 0..rounds() {
        let left = Left::default();
        let rules = [
            rule("by tenant", "100000/h", "header:x-t").max_keys(1),
            rule("by client", "40/h", "client").max_keys(1),
        ];
        let set = RuleSet::new(RuleOrder::AllMatch, rules).expect("valid");
        let builder = RuleLimiter::builder(set).clock(ManualClock::new()).observer(record(&left));
        let limiter = builder.build().expect("valid");
        let request = |one: usize| RequestInfo {
            client: Some(ClientKey::new(std::net::Ipv4Addr::new(203, 0, 113, one as u8).into())),
            headers: TENANTS[one],
            ..to("/")
        };
        assert!(limiter.check(&request(4)).is_allowed(), "the only one for whom there is room");
        let tries =
            |one: usize| (0..100).filter(|_| limiter.check(&request(one)).is_allowed()).count();
        assert_eq!(on_threads(4, tries), 40);
        assert!(limiter.check_n(&request(0), 0).is_allowed());
        assert_eq!(left.lock().expect("no panic")["by tenant"], 100_000 - 40);
    }
}

/// Servers behind a gateway resolve these paths to `/login`, so clients could evade the limit
/// (issue 15).
#[test]
fn no_spelling_of_a_path_evades_a_rule() {
    let login = || [rule("login", "1/h", "all").path(path("/login"))];
    for spelling in [
        "//login",
        "/%6Cogin",
        "/./login",
        "/x/../login",
        "/%2e/login",
        "/x/%2E%2e/login",
        "/login/.",
        "/login/x/..",
        "/a/b/c/../../../login",
        "/../login",
    ] {
        let limiter = limiter(RuleOrder::FirstMatch, login());
        assert!(limiter.check(&to("/login")).is_allowed());
        assert!(!limiter.check(&to(spelling)).is_allowed(), "{spelling}");
    }
}

/// Most servers answer `HEAD` with the handler for `GET`, so clients could evade the limit (issue
/// 15).
#[test]
fn a_rule_for_get_includes_head() {
    let rules = [rule("search", "1/h", "all").method("GET"), rule("rest", "5/h", "all")];
    let limiter = limiter(RuleOrder::FirstMatch, rules);
    assert!(limiter.check(&to("/")).is_allowed());
    assert!(!limiter.check(&RequestInfo { method: "HEAD", ..to("/") }).is_allowed());
    assert!(limiter.check(&RequestInfo { method: "POST", ..to("/") }).is_allowed());
}
