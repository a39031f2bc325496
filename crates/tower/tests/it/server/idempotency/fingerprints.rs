//! Request fingerprints. The same content in a different encoding counts as a retry, but different
//! content does not.

use std::collections::BTreeMap;
use std::fmt::Write;

use proptest::prelude::*;
use serde_json::Value;
use voussoir_core::internal::Random;
use voussoir_tower::IdempotencyLayer;

use super::{app, layer, post, send};
use crate::support::run;

const JSON: &str = "application/json";
const FORM: &str = "application/x-www-form-urlencoded";

/// Sends two requests with the same key, each given as a content type and a body. Returns whether
/// the layer treats the second as a retry.
fn is_retry(layer: IdempotencyLayer, requests: [(&str, &str); 2]) -> bool {
    let app = app(layer);
    let [first, second] = requests.map(|(content_type, body)| {
        let mut request = post("/200", "k", body.to_owned());
        request.headers_mut().insert("content-type", content_type.parse().unwrap());
        run(send(&app, request))
    });

    assert!(first.starts_with("200 run 1"), "{first}");
    assert!(second == first || second == "422", "{second}");
    second == first
}

/// Generates JSON values from a small alphabet, so that two of them are often equal or nearly so.
fn json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        (0..2).prop_map(Value::from),
        "[01aä\"]{0,2}".prop_map(Value::from),
    ];
    leaf.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::btree_map("[01aä]", inner, 0..4).prop_map(Value::from_iter),
        ]
    })
}

fn shuffled<T>(mut items: Vec<T>, random: &mut Random) -> Vec<T> {
    items.sort_by_cached_key(|_| random.next_u64());
    items
}

/// Encodes a value with a random order of members, random whitespace, and random escapes.
fn encode(value: &Value, random: &mut Random) -> String {
    let space = ["", " ", "\r\n\t"][random.next_u64() as usize % 3];
    let text = match value {
        Value::String(string) if random.next_u64().is_multiple_of(2) => {
            let mut text = String::new();
            for unit in string.encode_utf16() {
                write!(text, "\\u{unit:04x}").unwrap();
            }
            format!("\"{text}\"")
        }
        Value::Array(elements) => {
            let elements: Vec<_> = elements.iter().map(|it| encode(it, random)).collect();
            format!("[{space}{}]", elements.join(","))
        }
        Value::Object(members) => {
            let mut member = |(name, value): (&String, _)| {
                format!("{}:{}", encode(&name.as_str().into(), random), encode(value, random))
            };
            let members = members.iter().map(&mut member).collect();
            format!("{{{space}{}}}", shuffled(members, random).join(","))
        }
        _ => value.to_string(),
    };
    format!("{space}{text}{space}")
}

/// The fields of a form: each name with its values, in order.
type Fields = BTreeMap<String, Vec<String>>;

fn fields() -> impl Strategy<Value = Fields> {
    prop::collection::btree_map("[abc]", prop::collection::vec("[01-]{0,2}", 1..3), 1..4)
}

/// Returns the name-value pairs, with the names shuffled. The values of each name keep their order.
fn pairs<'a>(fields: &'a Fields, random: &mut Random) -> Vec<(&'a String, &'a String)> {
    let names = shuffled(fields.keys().collect(), random);
    names.into_iter().flat_map(|name| fields[name].iter().map(move |value| (name, value))).collect()
}

fn form(fields: &Fields, random: &mut Random) -> (String, String) {
    let pairs = pairs(fields, random).into_iter().map(|(name, value)| format!("{name}={value}"));
    (FORM.to_owned(), pairs.collect::<Vec<_>>().join("&"))
}

fn multipart(fields: &Fields, random: &mut Random) -> (String, String) {
    let boundary = format!("--x{}", random.next_u64() >> (random.next_u64() % 64));
    let mut body = String::new();
    for (name, value) in pairs(fields, random) {
        let header = format!("Content-Disposition: form-data; name=\"{name}\"");
        write!(body, "--{boundary}\r\n{header}\r\n\r\n{value}\r\n").unwrap();
    }
    write!(body, "--{boundary}--\r\n").unwrap();

    let content_type = if random.next_u64().is_multiple_of(2) {
        format!("multipart/form-data; boundary={boundary}")
    } else {
        format!("Multipart/Form-Data; charset=utf-8; Boundary=\"{boundary}\"")
    };
    (content_type, body)
}

proptest! {
    #[test]
    fn a_json_body_counts_as_a_retry_only_if_it_parses_to_the_same_value(
        first in json(),
        other in json(),
        seed: u64,
    ) {
        let mut random = Random::seeded(seed);
        for second in [&first, &other] {
            let bodies = [&first, second].map(|value| encode(value, &mut random));
            let requests =
                [(JSON, &*bodies[0]), ("application/ld+json; charset=utf-8", &*bodies[1])];
            prop_assert_eq!(is_retry(layer(), requests), first == *second, "{:?}", bodies);
        }
    }

    #[test]
    fn a_form_submission_counts_as_a_retry_only_if_it_has_the_same_fields(
        first in fields(),
        other in fields(),
        seed: u64,
    ) {
        let mut random = Random::seeded(seed);
        let mut reversed = first.clone();
        for values in reversed.values_mut() { values.reverse(); }

        for encode in [form, multipart] {
            for second in [&first, &reversed, &other] {
                let [a, b] = [&first, second].map(|fields| encode(fields, &mut random));
                let requests = [(&*a.0, &*a.1), (&*b.0, &*b.1)];
                prop_assert_eq!(is_retry(layer(), requests), first == *second, "{:?}", requests);
            }
        }
    }
}

#[test]
fn similar_but_different_content_is_not_a_retry() {
    let deep = |digit| format!("{}{digit}{}", "[".repeat(10_000), "]".repeat(10_000));
    let deep_one = deep(1);
    let deep_two = deep(2);
    let pairs = [
        (JSON, "18446744073709551616", "18446744073709551617"),
        (JSON, "0.10000000000000000001", "0.1"),
        (JSON, "1", "\"1\""),
        (JSON, "{}", "[]"),
        (JSON, "[1,2]", "[2,1]"),
        (JSON, "[[1],2]", "[[1,2]]"),
        (JSON, r#""\ud800""#, r#""\ud801""#),
        (JSON, r#"{"a":1} x"#, r#"{"a":1} y"#),
        (JSON, &deep_one, &deep_two),
        ("text/plain", r#"{"a":1,"b":2}"#, r#"{"b":2,"a":1}"#),
        (
            "multipart/mixed; boundary=x",
            "--x\r\n\r\na\r\n--x\r\n\r\nb\r\n--x--",
            "--x\r\n\r\nb\r\n--x\r\n\r\na\r\n--x--",
        ),
        ("multipart/form-data; boundary=", "a", "b"),
    ];
    for (content_type, first, second) in pairs {
        assert!(is_retry(layer(), [(content_type, first), (content_type, first)]), "{first}");
        assert!(!is_retry(layer(), [(content_type, first), (content_type, second)]), "{first}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_custom_fingerprint_replaces_the_query_and_the_body() {
    let app = app(layer().fingerprint(|_, body| body[..1].to_vec()));

    assert_eq!(send(&app, post("/200?at=1", "k", "a1")).await, "200 run 1a1");
    assert_eq!(send(&app, post("/200?at=2", "k", "a2")).await, "200 run 1a1");
    assert_eq!(send(&app, post("/200", "k", "b1")).await, "422");
    assert_eq!(send(&app, post("/201", "k", "a1")).await, "422");
}
