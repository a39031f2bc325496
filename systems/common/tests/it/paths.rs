//! Tests which paths a pattern matches, and the different ways in which servers may interpret a
//! path.

use std::collections::BTreeSet;

use common::paths::{self, PathPattern};
use proptest::prelude::*;

fn matches(pattern: &str, path: &str) -> bool {
    pattern.parse::<PathPattern>().expect(pattern).matches(path)
}

#[test]
fn patterns_match_whole_segments() {
    for (pattern, yes, no) in [
        ("/", vec!["/", "", "//", "/?x=/a"], vec!["/a"]),
        ("/*", vec!["/", "", "/a", "/a/b"], vec![]),
        (
            "/login",
            vec!["/login", "/login/", "//login", "/%6Cogin"],
            vec!["/Login", "/login/x", "/log"],
        ),
        (
            "/users/{id}",
            vec!["/users/7", "/users/a%2Fb"],
            vec!["/users", "/users/7/posts", "/user/7"],
        ),
        ("/api/*", vec!["/api", "/api/", "/api/a", "/api/a/b"], vec!["/apis", "/", "/a/api"]),
        ("/{a}/{b}/*", vec!["/1/2", "/1/2/3"], vec!["/1", "/"]),
        ("/a%20b", vec!["/a%20b", "/a b", "/%61%20b"], vec!["/a+b", "/a%2520b"]),
        ("/100%", vec!["/100%", "/100%25"], vec!["/100"]),
        ("/a/b", vec!["/a/./b", "/a/x/../b", "/a/%2e/b", "/../a/b/."], vec!["/a/..b", "/a/.../b"]),
        ("/a/*", vec!["/a", "/x/../a/b", "/a/b/../../a"], vec!["/a/..", "/b/a"]),
    ] {
        for path in yes {
            assert!(matches(pattern, path), "{pattern} {path}");
        }
        for path in no {
            assert!(!matches(pattern, path), "{pattern} {path}");
        }
    }
}

#[test]
fn pattern_errors_name_the_column_and_what_is_expected() {
    for (text, column, message) in [
        ("", 1, "a path such"),
        ("login", 1, "a path such"),
        ("//", 2, "no double slash"),
        ("/login/", 8, "/* at the end"),
        ("/a//b", 4, "no double slash"),
        ("/a/../b", 4, "a path without ."),
        ("/%2e", 2, "a path without ."),
        ("/*/a", 2, "* as"),
        ("/a*", 3, "* as"),
        ("/a/**", 4, "* as"),
        ("/*/", 2, "* as"),
        ("/é/{id", 4, "{name} as"),
        ("/a{id}", 3, "{name} as"),
        ("/{}", 3, "letters"),
        ("/{a-b}", 3, "letters"),
        ("/{*rest}", 3, "* as"),
        ("/{id}/{id}", 8, "each name"),
        ("/a?x", 3, "a path without ?"),
    ] {
        let error = text.parse::<PathPattern>().expect_err(text);
        assert!(error.given().ends_with(&format!("column {column}")), "{text}: {error}");
        assert!(error.expected().starts_with(message), "{text}: {error}");
    }
}

#[test]
fn one_interpretation_of_a_path_trims_invisible_characters_from_segments() {
    let invisible = ('\0'..=char::MAX).filter(|char| char.is_whitespace() || char.is_control());
    for char in invisible.chain(['\u{FEFF}', '\u{FFFD}']) {
        for path in [format!("/a{char}/b"), format!("/a/{char}b"), format!("/a/b{char}")] {
            assert!(paths::readings(&path).unwrap().any(|reading| reading == "/a/b"), "{path:?}");
        }
    }
}

/// A simple reference implementation of matching, which compares lists of segments.
fn model(pattern: &str, path: &str) -> bool {
    let split = |text: &str| -> Vec<String> {
        text.split('/').filter(|part| !part.is_empty()).map(str::to_owned).collect()
    };
    let mut pattern = split(pattern);
    let mut path = split(path);
    if pattern.last().is_some_and(|last| last == "*") {
        pattern.pop();
        path.truncate(pattern.len());
    }
    let same = |(pattern, path): (&String, &String)| pattern.starts_with('{') || pattern == path;
    pattern.len() == path.len() && pattern.iter().zip(&path).all(same)
}

proptest! {
    #[test]
    fn matching_agrees_with_a_reference_implementation(
        pattern in "(/([ab]|\\{x\\})){1,3}(/\\*)?|(/[ab]){1,4}(/\\*)?|/\\*",
        path in "(/[ab]){0,4}/?",
    ) {
        prop_assume!(pattern.matches("{x}").count() < 2);
        prop_assert_eq!(matches(&pattern, &path), model(&pattern, &path));
    }

    /// The `paths` fuzz target makes similar checks.
    #[test]
    fn parsing_never_panics_and_every_pattern_matches_itself(
        text in "\\PC{0,20}|(/[a*{}%/?é]{0,4}){0,4}",
        path in "\\PC{0,20}|(/[a*{}%/?é]{0,4}){0,4}",
    ) {
        match text.parse::<PathPattern>() {
            Ok(pattern) => {
                prop_assert_eq!(pattern.to_string(), text.clone());
                prop_assert_eq!(pattern.to_string().parse(), Ok(pattern.clone()));
                prop_assert!(pattern.matches(&text));
                let doubled = text.replace('/', "//");
                prop_assert!(pattern.matches(&doubled));
                let _ = pattern.matches(&path);
            }
            Err(error) => prop_assert!(
                (1..=text.chars().count() + 1).any(|at| error.given().ends_with(&at.to_string()))
            ),
        }
    }

    /// Applying `readings` to one of its own results finds no new path. So even a chain of proxies,
    /// each of which normalizes the path, cannot produce a path that `readings` has missed.
    #[test]
    fn applying_the_readings_function_to_its_own_results_finds_no_new_paths(
        path in r"/(a|/|\.|\.\.|%2F|%2e|%25|%|;|\\|#|%00|%20|%C0|%AF|／){0,8}",
    ) {
        let readings = |path| Some(paths::readings(path)?.collect::<BTreeSet<_>>());
        let Some(all) = readings(&path) else { return Ok(()) };
        for reading in &all {
            prop_assert!(
                readings(reading).is_some_and(|further| further.is_subset(&all)),
                "{reading}"
            );
        }
    }

    #[test]
    fn percent_encoding_does_not_affect_matching(
        path in "(/[a-c]{1,3}){1,3}",
        escape in prop::collection::vec(any::<bool>(), 12),
    ) {
        let escape_some = |(byte, escape): (u8, &bool)| match byte {
            b'/' => "/".to_owned(),
            byte if *escape => format!("%{byte:02X}"),
            byte => char::from(byte).to_string(),
        };
        let escaped: String = path.bytes().zip(escape.iter().cycle()).map(escape_some).collect();
        prop_assert!(matches(&path, &escaped) && matches(&escaped, &path));
    }
}
