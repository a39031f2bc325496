//! Checks that no alternative spelling of a request, such as `//LOGIN` for `/login`, evades a rule,
//! reaches a more generous rule, or gets a new rate limit key. Also checks that unrelated requests
//! are not affected.

use limiter::rules::Rules;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use proptest::prelude::*;

use super::support::{self, FIRST_MATCH, Request, RuleFields, frozen, to};

/// Returns a rule that is named after its path.
fn rule(path: &str, limit: &str, key: &str) -> RuleFields {
    support::rule(&format!("rule {}", path.escape_default()), limit, key).path(path)
}

fn first_match(rules: impl IntoIterator<Item = RuleFields>) -> Rules {
    frozen(FIRST_MATCH, rules)
}

fn status_of(rules: &Rules, request: Request<'_>) -> u16 {
    request.send_now(rules).status.as_u16()
}

fn status(rules: &Rules, target: &str) -> u16 {
    status_of(rules, to(target))
}

/// Asserts that each spelling counts against the same limit as `path`. With a limit of one request,
/// sending the spelling first must cause `path` to be denied.
fn assert_counted_like(pattern: &str, key: &str, path: &str, spellings: &str) {
    for spelling in spellings.split_whitespace() {
        let rules = first_match([rule(pattern, "1/h", key)]);
        assert_eq!([status(&rules, spelling), status(&rules, path)], [200, 429], "{spelling}");
    }
}

#[test]
fn no_spelling_of_a_path_evades_a_rule() {
    let spellings = r"
        /%6Cogin /%2flogin /%2Flogin%2F /%256Cogin /%25252flogin /%%36%43ogin
        //login /login/ /login// /\login /%5Clogin /login\ /%255clogin
        /./login /x/../login /%2e/login /x/%2E%2e/login /login/. /login/x/.. /../login /a/b/c/../../../login
        /x%2F..%2Flogin /x/%252e%252e/login /x\..\login /x//../login /login/x//../.. /a%2Fb/../login /a%2Fb/%2e%2e/login
        /LOGIN /LoGiN/ /%4Cogin /logın /LOGİN /ｌｏｇｉｎ /／login /x/．．/login
        /login;a=b /login;a/b /;a/login /x/..;/login /x/%2e%2e%3Ba/login /login;a%2Fb /x;%2F/../login
        //host/login /\host/login /login%3Fa/b /login%23a/b /login#a/b /x#/../login /login?/../x
        http://host/login HTTP://host:80//LOGIN?x
        /login%00 /login%00.png /login%20 /%20login /login%0A /log%09in /login%C2%A0 /login%EF%BB%BF /login. /login+
        /login/%20 /x/.%09./login /%u006Cogin /%C1%ACogin /%C0%AFlogin /x/%C0%AE%E0%80%AE/login /login%FF /login/%A0";
    assert_counted_like("/login", "all", "/login", spellings);

    // These must count for `/api/*` too, because many servers do not resolve `..` segments.
    let spellings =
        "/api/.. /api/../x /api/%2e%2e/x /API/../x /%61pi/../x /x/../api/%2e%2e /api%2F../x";
    assert_counted_like("/api/*", "all", "/api", spellings);

    let spellings =
        "/users/../posts /users//posts /users/a%2Fb/posts /users/;/posts /users/%3F/POSTS";
    assert_counted_like("/users/{id}/posts", "all", "/users/7/posts", spellings);

    let spellings = "/Stra%C3%9Fe/caf%c3%a9 /STRASSE/CAFÉ /straẞe/cafe%CC%81 /straße/caf%C3%25A9";
    assert_counted_like("/straße/café", "all", "/straße/café", spellings);
}

#[test]
fn no_spelling_of_a_path_gets_a_separate_rate_limit_key() {
    for (path, spellings) in [
        (
            "/users/ada",
            "/users/%61da /users/%2561da /users/ADA /users/ada;1 /users/ada%20 /users/x%2F..%2Fada",
        ),
        (
            "/users/7",
            "/users/007 /users/%2B7 /users/%D9%A7 /users/７ /users/7%00a /users/7%2F /users/7#1",
        ),
        ("/users/0", "/users/000"),
        ("/users/a%2Fb", "/users/a%2fb /users/%61%2F%62 /users/a%252Fb /users/a%2F%2562"),
        ("/users/a%20b", "/users/a+b /users/a%2Bb"),
        ("/users/a%EF%BF%BD", "/users/a%FE /users/a%FF"),
    ] {
        assert_counted_like("/users/{id}", "segment:id", path, spellings);
    }
}

#[test]
fn an_unusual_spelling_of_an_exempt_path_still_counts_in_later_rules() {
    let exempt = ["/health", "/static/*", "/hooks/{id}", "/café", "/Status.JSON"];
    let rules = || {
        let exempt = exempt.map(|path| rule(path, "unlimited", "all"));
        first_match(exempt.into_iter().chain([rule("/*", "blocked", "all")]))
    };

    let spellings = r"/HEALTH /health/ //health /%68ealth /health;a /health%20 /x/../health /login/../health
        /static/../login /static/..%2Flogin /static/..;/login /static\..\login /static/%252e%252e/login
        /static%2Fa /login%3F/../static/a /login#/../static/a /hooks/a%2Fb /hooks/.. /hooks// /status.json";
    for spelling in spellings.split_whitespace() {
        assert_eq!(status(&rules(), spelling), 429, "{spelling}");
    }

    let paths =
        "/health /health?a=/../b http://host/health /static/ /static/A%20b/c.d;e /static/a%2Fb
        /static/.well-known /hooks/%C3%84 /café /caf%C3%A9 /Status.JSON";
    for path in paths.split_whitespace() {
        assert_eq!(status(&rules(), path), 200, "{path}");
    }
}

#[test]
fn a_rule_neither_counts_nor_refuses_unrelated_paths() {
    let rules = first_match(["/login", "/admin/*"].map(|path| rule(path, "blocked", "all")));
    let paths = "/ * /logins /login/x /login.css /x/login /x%2Flogin /x/admin/a;b /x?/../login /100% /a<b>
        /@shop%2Fcart /wiki/%E4%B8%AD%E6%96%87%EF%BC%9F /matrix;a=1/b;c=2//d/ /dav/C%3A%5Cusers%5Ca%20b%5C
        /fetch/https%3A%2F%2Fexample.com%2Flogin%3Fnext%3D%252Fa%2520b%3Bc%23top";
    for path in paths.split_whitespace() {
        assert_eq!(status(&rules, path), 200, "{path}");
    }
    assert_eq!(status(&rules, &"/a%20b".repeat(5_000)), 200);
}

#[test]
fn different_values_of_a_path_segment_get_different_rate_limit_keys() {
    let rules = first_match([rule("/users/{id}", "1/h", "segment:id")]);
    for id in "7 70 0 a a.b a.c a-b a%20b ab a%2Fb a%2Fc á 10.0.0.1 10.0.0.2 中 文 a@b.c".split(' ')
    {
        assert_eq!(status(&rules, &format!("/users/{id}")), 200, "{id}");
    }
}

#[test]
fn a_path_with_many_interpretations_counts_once_per_rule_and_key() {
    let rules = first_match([rule("/login", "3/h", "all"), rule("/*", "5/h", "all")]);
    assert_eq!([(); 4].map(|()| status(&rules, "/x/..%2F/LOGIN;a")), [200, 200, 200, 429]);
    assert_eq!([(); 3].map(|()| status(&rules, "/x")), [200, 200, 429]);
}

#[test]
fn a_rule_keyed_by_a_path_segment_refuses_and_counts_an_overly_ambiguous_path() {
    let many_readings = format!("/%{}6Cogin", "25".repeat(100));
    let long_readings = format!("/{}/..%252F;a", "a".repeat(30_000));
    let many_keys = format!("/%{}61", "25".repeat(20));

    for path in [many_readings, long_readings, many_keys] {
        let enforced = || rule("/{id}/*", "1/h", "segment:id");
        let rules = first_match([enforced()]);
        assert_eq!([status(&rules, &path), status(&rules, &path)], [400, 429]);

        let all = support::rule("all", "1/h", "all");
        let rules = first_match([enforced().shadow(), all]);
        assert_eq!([status(&rules, &path), status(&rules, &path)], [200, 429]);
    }
}

#[test]
fn a_path_too_costly_to_analyze_counts_under_every_pattern() {
    let costly = [
        format!("/%2541/%5Cb;c/%3Fd/%23e/{}%20", "a/".repeat(1500)),
        format!("/{}%2541;c/%3Fd%20", "한".repeat(1000)),
        format!("/{}%2541;c/%3Fd%20", "%EF%B7%BA".repeat(200)),
        format!("/a{}", "\u{301}\u{316}".repeat(3000)),
        // The last two paths have few possible interpretations, but normalizing their characters is
        // expensive.
        format!("/{}", "한".repeat(1500)),
        format!("/{}", "+".repeat(40_000)),
    ];
    for (index, path) in costly.iter().enumerate() {
        let rules = first_match([
            rule("/health", "unlimited", "all"),
            rule("/upload", "blocked", "all").method("POST"),
            rule("/login", "1/h", "all"),
            rule("/*", "1/h", "all"),
        ]);
        assert_eq!(
            [path, "/login", "/x"].map(|path| status(&rules, path)),
            [200, 429, 429],
            "{index}"
        );
    }
}

#[test]
fn ordinary_paths_of_2_kb_count_only_under_their_own_rules() {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    fn escape(text: &str) -> String {
        utf8_percent_encode(text, RESERVED).collect()
    }

    let forms: [fn(&str, usize) -> String; 7] = [
        |name, times| format!("/{}", escape(name).repeat(times)),
        |name, times| format!("/{}", escape(name)).repeat(times),
        |name, times| format!("/{}", name.replace(' ', "%20")).repeat(times),
        |name, times| format!("/projects/7/files/{}", escape(&format!("{name}/")).repeat(times)),
        |name, times| {
            format!(
                "/{}",
                escape(&format!("https://a.example/{}?w=1&h=2", escape(name).repeat(times)))
            )
        },
        |name, times| {
            let query = format!("key={}&", escape(name)).repeat(times);
            format!("/fetch/{}", escape(&format!("https://a.example/?{query}#top")))
        },
        |name, times| {
            let next = escape(&format!("https://b.example/?q={}", escape(name).repeat(times)));
            format!("/fetch/{}", escape(&format!("https://a.example/login?next={next}")))
        },
    ];
    let names = [
        "images",
        "Annual Report",
        "Привет мир",
        "한글",
        "資料（最終）",
        "Résumé",
        "Re\u{301}sume\u{301}",
        "ملف",
        "🙂",
    ];
    let rules = first_match([
        rule("/login", "blocked", "all"),
        rule("/admin/*", "blocked", "all"),
        rule("/projects/{id}/*", "1000/h", "segment:id"),
    ]);

    let mut refused = Vec::new();
    for (index, form) in forms.into_iter().enumerate() {
        for name in names {
            let paths = (1..2048).map(|times| form(name, times));
            let path = paths.take_while(|path| path.len() <= 2048).last().unwrap();
            if status(&rules, &path) != 200 {
                refused.push((index, name));
            }
        }
    }
    assert_eq!(refused, []);
}

#[test]
fn a_repeated_header_neither_evades_a_rule_nor_gets_a_new_key() {
    let ada = Request { headers: &[("x-key", "ada")], ..to("/") };
    for values in [["ada", "invented"], ["invented", "ada"]] {
        let repeated = Request { headers: &values.map(|value| ("x-key", value)), ..ada };
        let by_key = rule("/", "1/h", "header:x-key");
        for rule in [by_key, rule("/", "1/h", "all").header("x-key", "ada")] {
            let rules = first_match([rule]);
            assert_eq!(status_of(&rules, repeated), 200);
            assert_eq!(status_of(&rules, ada), 429, "{values:?}");
        }

        let exempt = rule("/", "unlimited", "all").header("x-key", "invented");
        let rules = first_match([exempt, rule("/*", "blocked", "all")]);
        assert_eq!(status_of(&rules, repeated), 429, "{values:?}");
    }
}

proptest! {
    /// The limiter spends only a bounded amount of work on a path. A padded path can exhaust that
    /// budget at any step of the search for its interpretations, or while a segment is normalized.
    /// The rule must apply wherever the analysis stops.
    #[test]
    fn padding_a_path_does_not_evade_a_rule(
        padding in r"(%20|%2520|%09|%C2%A0|%EF%BB%BF|\+|\.|．){1,3}",
        doublings in 0..12,
        end in r"(|;a|%3Fa|/|/x/\.\.)",
    ) {
        let rules = first_match([rule("/login", "blocked", "all")]);
        let path = format!("/LOGIN{}{end}", padding.repeat(1_usize << doublings));
        prop_assert_eq!(status(&rules, &path), 429);
    }

    #[test]
    fn no_request_target_causes_a_panic(
        target in prop::collection::vec(prop_oneof![any::<u8>(), Just(b'%'), Just(b'/')], 0..24),
    ) {
        let rules = first_match([rule("/{id}/*", "1/h", "segment:id")]);
        let status = status_of(&rules, to(&[b"/", &target[..]].concat()));
        prop_assert!(matches!(status, 200 | 400));
    }
}
