use std::fs;

use reqwest::Client;
use serde_json::json;
use testing::{Data, FakeClock, status, until};

use crate::{
    KEY, OPTIONS, PROGRAM, command, files_contain, search, searches, start, suggest, users_search,
};

#[tokio::test]
async fn a_new_phrase_is_suggested_only_after_five_users_have_searched_for_it() {
    let node = start(&Data::new(), &[]);
    for _ in 0..3 {
        users_search(&node, 0..4, "quokka").await;
    }

    assert_eq!(suggest(&node, "quokka").await, Vec::<String>::new());
    assert_eq!(command(&node, "/rebuild", "").await, 200);
    assert_eq!(suggest(&node, "quokka").await, Vec::<String>::new());

    users_search(&node, 4..5, "quokka").await;
    assert_eq!(suggest(&node, "quokka").await, ["quokka"]);
}

#[tokio::test]
async fn rare_searches_ip_addresses_and_cookies_are_not_stored_in_plain_text() {
    let data = Data::new();
    let node = start(&data, &[]);
    users_search(&node, 0..4, "my password is quokka").await;
    users_search(&node, 0..5, "quokka photos").await;

    let contains = |text| files_contain(&data, text);
    assert!(contains("quokka photos"));
    assert!(!contains("password"));
    assert!(!contains("10.0.0."));
    assert!(!contains("cookie0"));
}

#[tokio::test]
async fn repeating_a_search_within_an_hour_does_not_raise_a_phrases_rank() {
    let node = start(&Data::new(), &[]);
    users_search(&node, 0..12, "quokka news").await;
    users_search(&node, 0..5, "quokka photos").await;
    for _ in 0..20 {
        users_search(&node, 0..1, "quokka photos").await;
    }

    assert_eq!(suggest(&node, "quokka").await, ["quokka news", "quokka photos"]);
    assert_eq!(command(&node, "/rebuild", "").await, 200);
    assert_eq!(suggest(&node, "quokka").await, ["quokka news", "quokka photos"]);
}

#[tokio::test]
async fn picked_suggestions_count_less_than_typed_searches() {
    let node = start(&Data::new(), &[]);
    users_search(&node, 0..5, "quokka photos").await;
    for user in 100..150 {
        let picked = json!({ "q": "quokka photos", "picked": true });
        assert_eq!(status(search(&Client::new(), &node.url("/search"), user, picked)).await, 204);
    }

    users_search(&node, 0..20, "quokka news").await;
    assert_eq!(suggest(&node, "quokka").await, ["quokka news", "quokka photos"]);
    assert_eq!(command(&node, "/rebuild", "").await, 200);
    assert_eq!(suggest(&node, "quokka").await, ["quokka news", "quokka photos"]);
}

#[tokio::test]
async fn users_count_as_different_only_if_both_address_and_cookie_differ() {
    let Some(clock) = FakeClock::new("+0") else { return };
    let node = clock.start(PROGRAM, &Data::new(), &OPTIONS);
    let client = Client::new();
    let url = node.url("/search");

    for day in 0..6 {
        clock.set(&format!("+{day}d"));
        for (address, body) in [
            (day, json!({ "q": "quokka phone", "user": "same" })),
            (day, json!({ "q": "quokka without cookies", "user": "" })),
            (0, json!({ "q": "quokka private windows", "user": day.to_string() })),
            (day, json!({ "q": "quokka users" })),
        ] {
            assert_eq!(status(search(&client, &url, address, body)).await, 204);
        }
    }

    assert_eq!(suggest(&node, "quokka").await, ["quokka users"]);
}

#[tokio::test]
async fn searches_with_email_addresses_or_long_numbers_are_not_suggested() {
    let node = start(&Data::new(), &["--min-users", "1"]);
    for text in
        ["555 010", "٥٥٥-٠١٠", "jane@corp", "jane＠example.com", "jane @ example.com", "12345"]
    {
        users_search(&node, 0..1, &format!("quokka {text}")).await;
    }
    assert_eq!(suggest(&node, "quokka").await, ["quokka 12345"]);

    users_search(&node, 0..1, "rtx 4090 vs \u{202e}5090").await;
    assert_eq!(suggest(&node, "rtx 4").await, ["rtx 4090 vs 5090"]);
}

#[tokio::test]
async fn searches_from_bots_prefetches_and_other_sites_are_not_counted() {
    let data = Data::new();
    let node = start(&data, &["--min-users", "1"]);

    let client = Client::new();
    let url = node.url("/search?q=quokka");
    let from = |site| client.get(&url).header("sec-fetch-site", site);
    for request in [
        client.get(&url),
        from("cross-site"),
        from("none").header("sec-purpose", "prefetch"),
        from("none").header("user-agent", "Googlebot/2.1"),
        client.head(&url).header("sec-fetch-site", "none"),
    ] {
        assert_eq!(status(request).await, 200);
    }

    assert_eq!(searches(&data).await, 0);
    let counts = async || status(from("none")).await == 200 && searches(&data).await == 1;
    until("a search from the address bar counts", counts).await;
}

#[tokio::test]
async fn a_blocked_phrase_disappears_from_suggestions_immediately() {
    let data = Data::new();
    let mut node = start(&data, &[]);
    assert_eq!(suggest(&node, "system des").await[0], "system design");

    let stranger = Client::new().post(node.url("/block")).body("system design");
    assert_eq!(stranger.bearer_auth(KEY.to_uppercase()).send().await.unwrap().status(), 403);
    assert_eq!(suggest(&node, "system des").await[0], "system design");

    assert_eq!(command(&node, "/block", "System Design").await, 200);
    for typed in ["system des", "sytsem", "design"] {
        assert!(!suggest(&node, typed).await.contains(&"system design".to_owned()), "{typed}");
    }

    node.kill();
    node.restart();
    assert!(!suggest(&node, "system des").await.contains(&"system design".to_owned()));

    assert_eq!(command(&node, "/unblock", "system design").await, 200);
    assert_eq!(suggest(&node, "system des").await[0], "system design");
}

#[tokio::test]
async fn new_and_blocked_phrases_reach_all_nodes() {
    let data = Data::new();
    let nodes = [(); 2].map(|()| start(&data, &[]));

    users_search(&nodes[1], 0..2, "quokka").await;
    users_search(&nodes[0], 2..5, "quokka").await;
    assert_eq!(suggest(&nodes[0], "quokka").await, ["quokka"]);
    until("the other node has the phrase", async || {
        suggest(&nodes[1], "quokka").await == ["quokka"]
    })
    .await;

    assert_eq!(command(&nodes[1], "/block", "quokka").await, 200);
    until("the first node blocks the phrase", async || {
        suggest(&nodes[0], "quokka").await.is_empty()
    })
    .await;
}

#[cfg(unix)]
#[tokio::test]
async fn the_api_key_file_is_readable_only_by_its_owner() {
    use std::os::unix::fs::PermissionsExt;

    let data = Data::new();
    let _node = testing::Program::start(env!("CARGO_BIN_EXE_suggest"), &data, &[]);
    let mode = fs::metadata(data.directory().join("key")).unwrap().permissions().mode();
    assert_eq!(mode & 0o077, 0, "{mode:o}");
}
