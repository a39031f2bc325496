use reqwest::Client;
use serde_json::{Value, json};
use testing::Data;

use crate::{command, start, suggest, users_search};

#[tokio::test]
async fn a_phrase_is_found_despite_a_typo_or_a_different_word_order() {
    let node = start(&Data::new(), &[]);
    for typed in ["s", "SYST", "sytsem", "zystem", "design syst", " systém des"] {
        let suggestions = suggest(&node, typed).await;
        assert_eq!(suggestions[0], "system design", "{typed}: {suggestions:?}");
    }
    node.stop();
}

#[tokio::test]
async fn a_users_recent_searches_rank_higher() {
    let node = start(&Data::new(), &[]);
    assert_eq!(suggest(&node, "sym").await[..2], ["symbol", "symphony"]);

    let query = json!({ "q": "sym", "recent": ["tea", "Symphony"] });
    let request = Client::new().post(node.url("/complete")).json(&query);
    let answer: Value = request.send().await.unwrap().json().await.unwrap();
    assert_eq!(answer["suggestions"][0], json!({ "text": "symphony", "spans": [[0, 3]] }));
    assert_eq!(answer["suggestions"][1]["text"], "symbol");
}

#[tokio::test]
async fn new_searches_raise_the_rank_of_a_phrase_immediately() {
    let node = start(&Data::new(), &["--min-users", "2"]);
    users_search(&node, 0..1, "quokka news").await;
    assert_eq!(suggest(&node, "quokka").await, Vec::<String>::new());

    users_search(&node, 0..4, "quokka photos").await;
    users_search(&node, 0..9, "Quokka  News").await;
    assert_eq!(suggest(&node, "quokka").await, ["quokka news", "quokka photos"]);

    users_search(&node, 10..30, "quokka photos").await;
    assert_eq!(suggest(&node, "quokka").await, ["quokka photos", "quokka news"]);
}

#[tokio::test]
async fn a_control_character_between_words_does_not_create_a_separate_phrase() {
    let node = start(&Data::new(), &["--min-users", "2"]);
    users_search(&node, 0..1, "quokka photos").await;
    users_search(&node, 1..2, "quokka \0 photos").await;
    assert_eq!(suggest(&node, "quokka").await, ["quokka photos"]);
}

#[tokio::test]
async fn empty_long_or_malicious_search_text_causes_no_error() {
    let node = start(&Data::new(), &["--min-users", "1"]);
    for text in [
        "",
        " ",
        "a\0b\u{7f}",
        "'; drop table searches; --",
        "%_\\",
        "🦀 crab",
        &"long ".repeat(999),
    ] {
        users_search(&node, 0..1, text).await;
        suggest(&node, text).await;
    }
    assert_eq!(suggest(&node, "🦀").await, ["🦀 crab"]);
}

#[tokio::test]
async fn typos_in_several_words_of_a_query_are_corrected() {
    let node = start(&Data::new(), &["--min-users", "1"]);
    for phrase in ["weather amsterdam", "weather in rome", "cheap carpets İstanbul"] {
        users_search(&node, 0..1, phrase).await;
    }

    // Check twice, first while the phrases are freshly learned, and then after they have been built
    // into the index.
    for _ in 0..2 {
        for (typed, expected) in [
            ("weather in amstredam", "weather amsterdam"),
            ("chaep carptes istnabul", "cheap carpets istanbul"),
            ("istambul carpts", "cheap carpets istanbul"),
            ("desing", "system design"),
        ] {
            assert_eq!(suggest(&node, typed).await.first().map(String::as_str), Some(expected));
        }
        assert_eq!(command(&node, "/rebuild", "").await, 200);
    }
}
