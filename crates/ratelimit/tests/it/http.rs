//! The exact text of the headers, and that an independent parser can read them.
use std::time::Duration;

use http::HeaderMap;
use proptest::prelude::*;
use voussoir_core::{ManualClock, Nanos};
use voussoir_ratelimit::http::{HeaderStyle, QuotaPolicy, ResetFormat};
use voussoir_ratelimit::{Decision, Limiter, TokenBucket};

/// 2025-01-01 00:00:00.5 UTC.
const WALL: Nanos = Nanos::from_millis(1_735_689_600_500);

const MINUTE: TokenBucket = TokenBucket::per_minute(50);
const HOUR: TokenBucket = TokenBucket::per_hour(1_000);

/// Returns the decision on a request of cost `n` after `used` tokens were taken at the same time.
fn decision(bucket: TokenBucket, used: u32, n: u32) -> Decision {
    let limiter = Limiter::builder(bucket).clock(ManualClock::new()).build().expect("valid");
    assert!(limiter.check_n(used).is_allowed());
    limiter.check_n(n)
}

fn policy(name: &str, bucket: &TokenBucket) -> QuotaPolicy {
    QuotaPolicy::of(name, bucket).expect("a name")
}

/// Returns the headers as sorted lines.
fn lines(style: HeaderStyle, limits: &[(&QuotaPolicy, Decision)]) -> Vec<String> {
    let mut headers = HeaderMap::new();
    style.write_at(WALL, &mut headers, limits);
    let mut lines: Vec<_> = headers
        .iter()
        .map(|(name, value)| format!("{name}: {}", value.to_str().expect("ASCII")))
        .collect();
    lines.sort();
    lines
}

#[test]
fn each_style_describes_an_allowed_request() {
    let policy = policy("permin", &MINUTE);
    let limits = [(&policy, decision(MINUTE, 0, 1))];
    let expected: [(_, &[&str]); 6] = [
        (
            HeaderStyle::Draft11,
            &[r#"ratelimit-policy: "permin";q=50;w=60"#, r#"ratelimit: "permin";r=49;t=2"#],
        ),
        (
            HeaderStyle::Draft07,
            &["ratelimit-policy: 50;w=60", "ratelimit: limit=50, remaining=49, reset=2"],
        ),
        (
            HeaderStyle::Draft06,
            &[
                "ratelimit-limit: 50",
                "ratelimit-policy: 50;w=60",
                "ratelimit-remaining: 49",
                "ratelimit-reset: 2",
            ],
        ),
        (
            HeaderStyle::XRateLimit(ResetFormat::Delta),
            &["x-ratelimit-limit: 50", "x-ratelimit-remaining: 49", "x-ratelimit-reset: 2"],
        ),
        (
            HeaderStyle::XRateLimit(ResetFormat::Epoch),
            &[
                "x-ratelimit-limit: 50",
                "x-ratelimit-remaining: 49",
                "x-ratelimit-reset: 1735689602",
            ],
        ),
        (HeaderStyle::None, &[]),
    ];
    for (style, lines_expected) in expected {
        assert_eq!(lines(style, &limits), lines_expected, "{style}");
    }
}

#[test]
fn each_style_tells_denied_clients_when_to_retry() {
    let policy = policy("permin", &MINUTE);
    let limits = [(&policy, decision(MINUTE, 48, 3))];
    for style in [
        HeaderStyle::Draft11,
        HeaderStyle::Draft07,
        HeaderStyle::Draft06,
        HeaderStyle::XRateLimit(ResetFormat::Delta),
        HeaderStyle::XRateLimit(ResetFormat::Epoch),
        HeaderStyle::None,
    ] {
        let lines = lines(style, &limits);
        assert!(lines.contains(&"retry-after: 2".to_owned()), "{style}: {lines:?}");
    }
    assert!(
        lines(HeaderStyle::Draft11, &limits).contains(&r#"ratelimit: "permin";r=2;t=2"#.to_owned())
    );
}

/// In benwis/tower-governor#65 and WeTransfer/prorate#40, `Retry-After` was rounded down to 0.
#[test]
fn retry_after_is_rounded_up_and_never_zero() {
    for (bucket, expected) in [
        (TokenBucket::per_second(1_000_000), "1"),
        (TokenBucket::per_second(1), "1"),
        (TokenBucket::new(1, Duration::from_nanos(1_000_000_001)), "2"),
        (TokenBucket::per_day(1), "86400"),
    ] {
        let policy = policy("p", &bucket);
        let refused = decision(bucket, bucket.capacity(), 1);
        let mut headers = HeaderMap::new();
        HeaderStyle::Draft11.write(&mut headers, &[(&policy, refused)]);
        assert_eq!(headers["retry-after"], expected);
        assert_eq!(headers["ratelimit"], format!("\"p\";r=0;t={expected}"));
    }
}

#[test]
fn an_impossible_request_gets_no_retry_after() {
    let policy = policy("permin", &MINUTE);
    let refused = decision(MINUTE, 0, 51);
    assert!(refused.exceeds_capacity());
    assert_eq!(lines(HeaderStyle::None, &[(&policy, refused)]), [""; 0]);
    // The same holds if another limit would allow it later.
    let other = decision(HOUR, 1_000, 1);
    assert_eq!(lines(HeaderStyle::None, &[(&policy, refused), (&policy, other)]), [""; 0]);
}

#[test]
fn several_limits_are_lists() {
    let (minute, hour) = (policy("permin", &MINUTE), policy("perhr", &HOUR));
    let allowed = [(&minute, decision(MINUTE, 0, 1)), (&hour, decision(HOUR, 100, 1))];
    assert_eq!(
        lines(HeaderStyle::Draft11, &allowed),
        [
            r#"ratelimit-policy: "permin";q=50;w=60, "perhr";q=1000;w=3600"#,
            r#"ratelimit: "permin";r=49;t=2, "perhr";r=899;t=364"#,
        ]
    );
    assert_eq!(
        lines(HeaderStyle::Draft07, &allowed),
        ["ratelimit-policy: 50;w=60, 1000;w=3600", "ratelimit: limit=50, remaining=49, reset=2",]
    );
    assert_eq!(lines(HeaderStyle::Draft11, &[]), [""; 0]);
}

/// The draft says that `Retry-After` should not be earlier than `t`.
#[test]
fn limits_that_allowed_a_denied_request_have_no_reset() {
    let (minute, hour) = (policy("permin", &MINUTE), policy("perhr", &HOUR));
    let limits = [(&minute, decision(MINUTE, 50, 1)), (&hour, decision(HOUR, 500, 1))];
    assert_eq!(
        lines(HeaderStyle::Draft11, &limits),
        [
            r#"ratelimit-policy: "permin";q=50;w=60, "perhr";q=1000;w=3600"#,
            r#"ratelimit: "permin";r=0;t=2, "perhr";r=499"#,
            "retry-after: 2",
        ]
    );
}

#[test]
fn clients_see_the_longest_wait() {
    let (minute, hour) = (policy("permin", &MINUTE), policy("perhr", &HOUR));
    let limits = [(&minute, decision(MINUTE, 50, 1)), (&hour, decision(HOUR, 1_000, 1))];
    assert_eq!(
        lines(HeaderStyle::XRateLimit(ResetFormat::Delta), &limits),
        [
            "retry-after: 4",
            "x-ratelimit-limit: 1000",
            "x-ratelimit-remaining: 0",
            "x-ratelimit-reset: 4",
        ]
    );
}

#[test]
fn headers_of_an_upstream_are_replaced() {
    let mut headers = HeaderMap::new();
    headers.append("ratelimit", http::HeaderValue::from_static("\"theirs\";r=1"));
    headers.append("ratelimit", http::HeaderValue::from_static("\"theirs too\";r=1"));
    let ours = policy("ours", &MINUTE);
    HeaderStyle::Draft11.write(&mut headers, &[(&ours, decision(MINUTE, 0, 1))]);
    assert_eq!(headers.get_all("ratelimit").iter().count(), 1);
}

#[test]
fn a_policy_rounds_its_window_up_to_seconds() {
    let text = |quota, window| QuotaPolicy::new("p", quota, window).expect("valid").to_string();
    assert_eq!(text(50, Duration::from_secs(60)), r#""p";q=50;w=60"#);
    assert_eq!(text(50, Duration::from_millis(250)), r#""p";q=50;w=1"#);
    assert_eq!(text(50, Duration::ZERO), r#""p";q=50"#);
    assert_eq!(text(1, Duration::MAX), r#""p";q=1;w=999999999999999"#);
}

#[test]
fn names_that_a_header_cannot_hold_are_rejected() {
    let long = "x".repeat(129);
    for name in ["", "a\nb", "a\r\nSet-Cookie: b", "käse", "\u{7f}", &long] {
        let error = QuotaPolicy::of(name, &MINUTE).expect_err(name);
        assert_eq!(
            (error.option(), error.expected()),
            ("name", "1 to 128 printable ASCII characters")
        );
    }
    assert!(QuotaPolicy::of(&long[1..], &MINUTE).is_ok());
}

#[test]
fn styles_are_named_in_configurations() {
    for name in ["draft_11", "draft_07", "draft_06", "x_ratelimit", "x_ratelimit_epoch", "none"] {
        assert_eq!(name.parse::<HeaderStyle>().expect(name).to_string(), name);
    }
    let error = "draft-8".parse::<HeaderStyle>().unwrap_err().to_string();
    assert!(error.starts_with("invalid headers `draft-8`: expected draft_11, draft_07"), "{error}");
}

/// Reads an item of a structured field with an independent parser.
fn item(entry: &sfv::ListEntry) -> (&str, Vec<(&str, i64)>) {
    let sfv::ListEntry::Item(item) = entry else { panic!("an inner list") };
    let name = item.bare_item.as_string().expect("a string").as_str();
    let parameters = item.params.iter();
    let integer = |value: &sfv::BareItem| i64::from(value.as_integer().expect("an integer"));
    (name, parameters.map(|(key, value)| (key.as_str(), integer(value))).collect())
}

fn list(headers: &HeaderMap, name: &str) -> sfv::List {
    sfv::Parser::new(&headers[name]).parse().expect(name)
}

proptest! {
    #[test]
    fn an_independent_parser_reads_the_headers(
        limits in prop::collection::vec(
            ("[ -~]{1,20}", 1_u32..1_000_000, 1_u64..100_000, 0_u32..2_000_000),
            1..4,
        ),
    ) {
        let limits: Vec<_> = limits
            .into_iter()
            .map(|(name, tokens, seconds, cost)| {
                let bucket = TokenBucket::new(tokens, Duration::from_secs(seconds));
                (name.clone(), policy(&name, &bucket), seconds, decision(bucket, 0, cost))
            })
            .collect();
        let told: Vec<_> = limits.iter().map(|(_, policy, _, decision)| (policy, *decision)).collect();
        let mut headers = HeaderMap::new();
        HeaderStyle::Draft11.write(&mut headers, &told);
        let (policies, states) = (list(&headers, "ratelimit-policy"), list(&headers, "ratelimit"));
        prop_assert_eq!((policies.len(), states.len()), (limits.len(), limits.len()));
        for (at, (name, _, seconds, decision)) in limits.iter().enumerate() {
            let window = i64::try_from(*seconds).expect("small");
            let expected = vec![("q", i64::from(decision.limit())), ("w", window)];
            prop_assert_eq!(item(&policies[at]), (name.as_str(), expected));
            let (read, parameters) = item(&states[at]);
            prop_assert_eq!(read, name.as_str());
            prop_assert_eq!(parameters[0], ("r", i64::from(decision.remaining())));
            if let Some((key, t)) = parameters.get(1) {
                prop_assert_eq!(*key, "t");
                let exact = decision.retry_after().unwrap_or_else(|| decision.reset_after());
                let told = Duration::from_secs(u64::try_from(*t).expect("positive"));
                prop_assert!(told >= exact && told < exact + Duration::from_secs(1));
            }
        }
        HeaderStyle::Draft07.write(&mut headers, &told);
        let triple: sfv::Dictionary = sfv::Parser::new(&headers["ratelimit"]).parse().expect("a dictionary");
        let keys: Vec<_> = triple.keys().map(|key| key.as_str()).collect();
        prop_assert_eq!(keys, ["limit", "remaining", "reset"]);
    }
}

/// Anchored windows last up to a tick longer than the period. That must not add a second.
#[test]
fn a_policy_states_the_configured_period() {
    for (limit, told) in [
        ("fixed 100/s", "q=100;w=1"),
        ("fixed 100/s anchored", "q=100;w=1"),
        ("fixed 1000000/min anchored", "q=1000000;w=60"),
        ("fixed 10/s burst 30", "q=30;w=3"),
        ("fixed 7/1500ms anchored", "q=7;w=2"),
        ("7/s burst 14", "q=14;w=2"),
        ("leaky 3/s burst 3", "q=3;w=1"),
        ("log 100/s", "q=100;w=1"),
    ] {
        let algorithm: voussoir_ratelimit::Limit = limit.parse().expect(limit);
        let policy = QuotaPolicy::of("p", &algorithm).expect("a name");
        assert_eq!(policy.to_string(), format!("\"p\";{told}"), "{limit}");
    }
}

/// "More in 0 seconds" would make all clients retry at once.
#[test]
fn a_blocked_limit_has_no_reset() {
    let blocked = voussoir_ratelimit::Limit::Blocked;
    let policy = QuotaPolicy::of("closed", &blocked).expect("a name");
    let limiter = Limiter::builder(blocked).build().expect("valid");
    let limits = [(&policy, limiter.check())];
    assert_eq!(
        lines(HeaderStyle::Draft11, &limits),
        [r#"ratelimit-policy: "closed";q=0"#, r#"ratelimit: "closed";r=0"#],
    );
}
