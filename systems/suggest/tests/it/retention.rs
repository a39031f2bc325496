use common::db::sql;
use reqwest::Client;
use serde_json::json;
use testing::{Data, FakeClock, Program, until};

use crate::{
    OPTIONS, PROGRAM, add_rare_searches, command, database, files_contain, metric, search,
    searches, start, suggest, users_search,
};

#[tokio::test]
async fn changing_the_cookie_or_route_does_not_bypass_the_search_limit_per_ip_address() {
    let data = Data::new();
    let node = start(&data, &["--limit", "3/day"]);
    let client = Client::new();

    for attempt in 0..6 {
        let body = json!({ "q": format!("quokka {attempt}"), "user": format!("cookie{attempt}") });
        let response = search(&client, &node.url("/search"), 1, body).send().await.unwrap();
        assert_eq!(response.status(), if attempt < 3 { 204 } else { 429 });
    }
    let typed = client.get(node.url("/search?q=wombat")).header("sec-fetch-site", "none");
    assert_eq!(testing::status(typed.header("x-forwarded-for", "10.0.0.1")).await, 200);
    assert_eq!(searches(&data).await, 3);

    users_search(&node, 2..3, "wombat").await;
    assert_eq!(searches(&data).await, 4);
}

/// Nearly all searches are from the same hour, so the test fails if the deletion of old searches
/// can only remove whole hours.
#[tokio::test]
async fn two_nodes_delete_searches_beyond_the_limit_and_erase_phrases_left_unused() {
    let data = Data::new();
    let first = start(&data, &[]);
    let db = database(&data).await;
    users_search(&first, 0..5, "quokka old").await;
    db.execute(sql!("update searches set hour = hour - 1")).await.unwrap();
    add_rare_searches(&data, 5_000).await;
    db.execute(sql!("update searches set hour = hour - 2")).await.unwrap();
    users_search(&first, 0..5, "quokka new").await;
    first.stop();

    let nodes = [(); 2].map(|()| start(&data, &["--keep-searches", "100"]));
    for node in &nodes {
        until_swept(node).await;
        assert_eq!(command(node, "/rebuild", "").await, 200);
        assert_eq!(suggest(node, "quokka").await, ["quokka new"]);
    }
    assert_eq!(searches(&data).await, 100);
    assert!(!files_contain(&data, "quokka old"));
}

/// The test restarts the node to make it delete old searches. It uses SQLite, because the fake
/// clock would not affect PostgreSQL's time.
#[tokio::test]
async fn a_clock_set_far_ahead_neither_wipes_the_stored_searches_nor_distorts_the_ranking() {
    let Some(clock) = FakeClock::new("+0") else { return };
    let data = Data::local();
    let mut node = clock.start(PROGRAM, &data, &OPTIONS);
    users_search(&node, 0..45, "quokka").await;

    for (offset, left) in [("+40d", 40), ("+40d", 40), ("+42d", 36)] {
        restart_at(&mut node, &clock, offset).await;
        assert_eq!(searches(&data).await, left, "{offset}");
    }
    users_search(&node, 0..5, "system of tomorrow").await;

    restart_at(&mut node, &clock, "+0").await;
    assert_eq!(suggest(&node, "system").await[0], "system design");
    assert_eq!(suggest(&node, "quokka").await, ["quokka"]);

    // The last deletion was recorded while the clock wrongly showed +42d. That must not delay the
    // deletion at +31d, which removes 5 of the 41 searches.
    restart_at(&mut node, &clock, "+31d").await;
    assert_eq!(searches(&data).await, 36);
}

async fn restart_at(node: &mut Program, clock: &FakeClock, offset: &str) {
    node.kill();
    clock.set(offset);
    node.restart();
    until_swept(node).await;
}

async fn until_swept(node: &Program) {
    let is_swept = async || metric(node, "suggest_sweeps_total").await > 0;
    until("the node has applied the bounds", is_swept).await;
}
