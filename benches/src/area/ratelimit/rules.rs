//! Several limits at once, compared with the one limit that decides. No other crate has them.

use core::net::Ipv4Addr;

use voussoir::ratelimit::client_key::ClientKey;
use voussoir::ratelimit::rules::{
    Rule as LimitRule, RuleKey, RuleLimiter, RuleOrder, RuleRequest, RuleSet,
};
use voussoir::ratelimit::{AllOf, KeyedLimiter, Limit, Limiter, TokenBucket};

use super::{Rule, read, stopped};
use crate::harness::case::{Case, Contestant, Timed};

/// The number of clients that take turns.
const CLIENTS: usize = 1_000;

pub(super) fn cases() -> Vec<Case> {
    let limits = AllOf::new([Rule::Plenty.ours(), TokenBucket::new(1, HOUR).burst(u32::MAX)]);
    let both = Limiter::builder(limits).build().expect("the limits are valid");
    let one = Limiter::builder(Rule::Plenty.ours()).build().expect("the limit is valid");
    let (time, same_time) = (stopped(), stopped());
    let first_match = |rules| {
        let ours = checking(RuleOrder::FirstMatch, paths(rules));
        Timed::new(format!("rules, the last of {rules} matches"), ours, vec![one_keyed()])
    };
    let all_match = checking(RuleOrder::AllMatch, three_that_match());
    vec![
        Timed::new(
            "two limits at once",
            Contestant::each("voussoir", move |_| both.check_at(read(&time)).is_allowed()),
            vec![Contestant::each("one limit", move |_| {
                one.check_at(read(&same_time)).is_allowed()
            })],
        )
        .single()
        .into(),
        first_match(1).single().into(),
        first_match(100).single().into(),
        Timed::new("rules, all of 3 match", all_match, vec![one_keyed()]).allocations().into(),
    ]
}

const HOUR: core::time::Duration = core::time::Duration::from_secs(3600);

fn limit() -> Limit {
    Rule::Plenty.ours().into()
}

/// Rules for the paths of an API. The last one matches the requests.
fn paths(rules: usize) -> Vec<LimitRule> {
    let path = |number| match number {
        1 => "/api/v1/orders/{id}".to_owned(),
        number => format!("/api/v1/resource-{number}/{{id}}"),
    };
    let rule = |number| {
        let path = path(number).parse().expect("the pattern is valid");
        LimitRule::new(number.to_string(), limit(), RuleKey::client()).path(path)
    };
    (1..=rules).rev().map(rule).collect()
}

fn three_that_match() -> Vec<LimitRule> {
    let keys = [("all", RuleKey::all()), ("client", RuleKey::client())];
    let mut rules: Vec<_> =
        keys.into_iter().map(|(name, key)| LimitRule::new(name, limit(), key)).collect();
    rules.push(LimitRule::new("tenant", limit(), RuleKey::attribute("tenant")));
    rules
}

fn client(index: usize) -> ClientKey {
    ClientKey::new(Ipv4Addr::from_bits(0x0a00_0000 + (index % CLIENTS) as u32).into())
}

struct Request(ClientKey);

impl RuleRequest for Request {
    fn method(&self) -> &'static str {
        "GET"
    }

    fn path(&self) -> &'static str {
        core::hint::black_box("/api/v1/orders/7")
    }

    fn client(&self) -> Option<ClientKey> {
        Some(self.0)
    }

    fn attribute(&self, name: &str) -> Option<&str> {
        (name == "tenant").then_some("acme")
    }
}

fn checking(order: RuleOrder, rules: Vec<LimitRule>) -> Contestant {
    let set = RuleSet::new(order, rules).expect("the rules are valid");
    let limiter = RuleLimiter::builder(set).build().expect("the limits are valid");
    let time = stopped();
    known_clients("voussoir", move |index| {
        let request = Request(client(index));
        limiter.check_at(read(&time), &request).is_allowed()
    })
}

fn one_keyed() -> Contestant {
    let limiter = KeyedLimiter::<ClientKey>::builder(limit()).build().expect("the limit is valid");
    let time = stopped();
    known_clients("one limit", move |index| {
        limiter.check_at(read(&time), &client(index)).is_allowed()
    })
}

/// Checks every client once before the measurement.
fn known_clients(name: &str, check: impl Fn(usize) -> bool + Send + Sync + 'static) -> Contestant {
    (0..CLIENTS).for_each(|index| assert!(check(index), "the limit is not used up"));
    Contestant::each(name, check)
}
