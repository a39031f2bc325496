use std::fs;

use common::db::sql;
use serde_json::json;
use testing::{Data, program, until};

use crate::{PROGRAM, api, clicks, client, code, database, example, open, shorten, start};

#[tokio::test]
async fn after_a_clean_shutdown_the_sqlite_file_alone_contains_all_data() {
    let data = Data::local();
    let copy = Data::local();
    let node = start(&data, &[]);
    let code = code(&node, example("")).await;
    open(&node, &code).await;

    // Keep another connection open. SQLite then does not checkpoint its log into the main file on
    // close, so the node has to do that itself.
    let _reader = database(&data).await;
    node.stop();

    fs::copy(data.directory().join("shortener.db"), copy.directory().join("shortener.db")).unwrap();
    assert_eq!(clicks(&start(&copy, &[]), &code).await, 1);
}

#[tokio::test]
async fn a_backup_of_a_running_node_can_be_restored() {
    let data = Data::new();
    let restored = Data::new();
    let node = start(&data, &[]);
    let code = code(&node, example("")).await;
    fs::write(data.directory().join("key"), "other files").unwrap();

    let backup = |data: &Data| data.back_up(PROGRAM, restored.directory());
    fs::remove_dir(restored.directory()).unwrap();
    assert!(!backup(&Data::local()), "an empty directory was backed up");
    assert!(backup(&data));
    assert!(!backup(&data), "a backup was overwritten");

    let dump = restored.directory().join("postgres.sql");
    if dump.exists() {
        program("psql", &[&restored.store(""), "--file", dump.to_str().unwrap()]);
    }
    assert_eq!(open(&start(&restored, &[]), &code).await.0, 302);
    assert_eq!(fs::read_to_string(restored.directory().join("key")).unwrap(), "other files");
}

#[tokio::test]
async fn deleting_a_popular_link_deletes_all_of_its_clicks() {
    let data = Data::new();
    let node = start(&data, &["--api-key", "secret"]);
    shorten(&node, json!({ "url": "https://example.com/", "alias": "old" })).await;

    let db = database(&data).await;
    let details = sql!(
        "with recursive numbers(n) as (select 1 union all select n + 1 from numbers where n < 5000)
         insert into clicks(id, link, at, agent, network, referrer)
         select n, id, 2, '', '', '' from numbers, urls"
    );
    db.execute(details).await.unwrap();
    db.execute(sql!("insert into click_counts select id, 0, 0, 0, 5000 from urls")).await.unwrap();
    assert_eq!(clicks(&node, "old").await, 5_000);

    assert_eq!(api(&node, "DELETE", "short-urls/old", json!({})).await.0, 204);
    let left = "select (select count(*) from clicks) + (select count(*) from click_counts)";
    let left = async || db.one::<i64>(sql!(left)).await.unwrap();
    until("all clicks are deleted", async || left().await == 0).await;
}

#[tokio::test]
async fn the_log_warns_once_of_a_proxy_that_is_not_trusted() {
    for (trusted, warnings) in [("10.0.0.1", 1), ("127.0.0.1", 0)] {
        let data = Data::local();
        let log = data.directory().join("log");
        let command =
            ["sh", "-c", "RUST_LOG=warn exec \"$@\" 2>\"$0\"", log.to_str().unwrap(), PROGRAM];
        let node = testing::Program::start_command(&command, &data, &["--trust", trusted]);
        for _ in 0..3 {
            client().get(node.url("/")).header("x-forwarded-for", "10.1.1.1").send().await.unwrap();
        }
        node.stop();
        assert_eq!(fs::read_to_string(log).unwrap().matches("--trust 127.0.0.1").count(), warnings);
    }
}
