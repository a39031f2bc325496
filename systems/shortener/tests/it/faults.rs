use std::cell::Cell;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use common::db::sql;
use futures_util::future::join_all;
use serde_json::{Value, json};
use testing::{Data, is_long, until};

use crate::{clicks, client, code, database, example, open, start};

/// Two nodes share a database. Both are killed repeatedly while clients create links.
#[tokio::test(flavor = "multi_thread")]
async fn sigkill_loses_no_acknowledged_link_and_causes_no_duplicate_short_code() {
    let data = Data::new();
    let mut nodes = [start(&data, &[]), start(&data, &[])];
    let addresses = nodes.each_ref().map(|node| node.url("/shorten"));
    let done = AtomicBool::new(false);

    let clients = (0..16_usize).map(async |number| {
        let client = client();
        let mut created = Vec::new();
        for link in 0.. {
            if done.load(Ordering::Relaxed) {
                break;
            }
            let target = format!("https://example.com/{number}/{link}");
            let request = client.post(&addresses[number % 2]).json(&json!({ "url": target }));
            match request.send().await {
                Ok(response) if response.status() == 201 => {
                    // Record the link only if the whole body arrives. If the node is killed after
                    // sending the status, the client never learns the code.
                    if let Ok(answer) = response.json::<Value>().await {
                        created.push((answer["code"].as_str().unwrap().to_owned(), target));
                    }
                }
                _ => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
        created
    });

    let kills = async {
        for kill in 0..6 {
            tokio::time::sleep(Duration::from_millis(700)).await;
            nodes[kill % 2].kill();
            nodes[kill % 2].restart();
        }
        done.store(true, Ordering::Relaxed);
    };

    let (created, ()) = tokio::join!(join_all(clients), kills);
    let created: Vec<_> = created.into_iter().flatten().collect();
    println!("{} links were created during 6 kills", created.len());
    assert!(created.len() > 100, "only {} links", created.len());

    let codes: HashMap<_, _> = created.iter().cloned().collect();
    assert_eq!(codes.len(), created.len(), "a code was given twice");
    for (code, target) in &codes {
        assert_eq!(open(&nodes[0], code).await, (302, target.clone()));
    }
}

/// This test needs Redis. Without it, other nodes only notice a change when their cache entries
/// expire after a minute.
#[tokio::test]
async fn with_redis_other_nodes_see_a_new_or_deleted_alias_before_the_cache_ttl_ends() {
    let data = Data::new();
    if !data.options().contains(&"--redis".to_owned()) {
        return testing::skip("not without Redis");
    }

    let nodes = [(); 2].map(|()| start(&data, &["--api-key", "secret"]));
    assert_eq!(open(&nodes[1], "sale").await.0, 404);

    let alias = json!({ "url": "https://example.com/sale", "alias": "sale" });
    code(&nodes[0], alias).await;
    until("the other node finds the alias", async || open(&nodes[1], "sale").await.0 == 302).await;

    let delete =
        client().delete(nodes[1].url("/rest/v3/short-urls/sale")).header("x-api-key", "secret");
    assert_eq!(delete.send().await.unwrap().status(), 204);
    until("the first node has forgotten it", async || open(&nodes[0], "sale").await.0 == 404).await;
}

#[tokio::test]
async fn a_generated_code_that_an_alias_has_taken_is_skipped() {
    // The test needs to know the next generated short code. Codes depend on the database's secret,
    // so get that code from a node that runs on a copy of the database.
    let data = Data::new();
    if data.postgres().is_some() {
        return testing::skip("only with SQLite");
    }

    let first = start(&data, &[]);
    code(&first, example("")).await;
    first.stop();

    let copy = Data::new();
    for file in std::fs::read_dir(data.directory()).unwrap() {
        let file = file.unwrap();
        std::fs::copy(file.path(), copy.directory().join(file.file_name())).unwrap();
    }
    let next = code(&start(&copy, &[]), example("")).await;

    let node = start(&data, &[]);
    code(&node, json!({ "url": "https://example.com/alias", "alias": next })).await;
    let other = code(&node, example("other")).await;
    assert_ne!(other, next);

    assert_eq!(open(&node, &next).await.1, "https://example.com/alias");
    assert_eq!(open(&node, &other).await.1, "https://example.com/other");
}

#[tokio::test]
async fn a_cached_link_keeps_redirecting_while_the_database_is_down() {
    let data = Data::new();
    if data.postgres().is_some() || !is_long() {
        return testing::skip(
            "only with SQLite and VOUSSOIR_LONG, because it takes more than a minute",
        );
    }

    let node = start(&data, &[]);
    let code = code(&node, example("")).await;
    assert_eq!(open(&node, &code).await.0, 302);

    break_links_table(&data).await;
    for _ in 0..140 {
        assert_eq!(open(&node, &code).await.0, 302);
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// While the database is down, an expired "not found" cache entry must give 503 instead of 404,
/// because another node may have created the link in the meantime.
#[tokio::test]
async fn an_unknown_code_gets_503_instead_of_404_while_the_database_is_down() {
    let data = Data::new();
    if data.postgres().is_some() {
        return testing::skip("only with SQLite");
    }

    let node = start(&data, &[]);
    assert_eq!(open(&node, "launch").await.0, 404);

    break_links_table(&data).await;
    tokio::time::sleep(Duration::from_millis(1100)).await;
    assert_eq!(open(&node, "launch").await.0, 503);
}

async fn break_links_table(data: &Data) {
    database(data).await.execute(sql!("alter table urls rename to lost")).await.unwrap();
}

#[tokio::test]
async fn clicks_survive_an_outage_of_the_database() {
    let data = Data::new();
    let node = start(&data, &[]);
    let code = code(&node, example("")).await;
    let db = database(&data).await;

    // Break only the `clicks` table. Each batch of clicks then fails after it has updated the
    // counts, and its retry must not count the clicks twice.
    db.execute(sql!("alter table clicks rename to lost")).await.unwrap();
    for _ in 0..30 {
        assert_eq!(open(&node, &code).await.0, 302);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    db.execute(sql!("alter table lost rename to clicks")).await.unwrap();

    node.stop();
    assert_eq!(clicks(&start(&data, &[]), &code).await, 30);
    assert_eq!(db.one::<i64>(sql!("select count(*) from clicks")).await.unwrap(), 30);
}

/// Clicks keep arriving at two nodes during and after the lock. Some of them can never be stored,
/// because their link was deleted, or because PostgreSQL rejects them.
#[tokio::test]
async fn clicks_catch_up_after_their_table_was_locked() {
    let data = Data::new();
    if data.postgres().is_none() {
        return testing::skip("run it with .ci/with-servers");
    }

    let nodes = [start(&data, &[]), start(&data, &[])];
    let db = database(&data).await.with_timeout(Duration::from_mins(1));
    let add_links = sql!(
        "insert into urls(name, id, url, created_at, permanent)
         select name, name, 'https://example.com/', 0, 0
         from unnest(array['rejected', 'deleted', 'first', 'second']) as name"
    );
    db.execute(add_links).await.unwrap();
    db.execute(sql!("alter table click_counts add check (link <> 'rejected')")).await.unwrap();

    let rounds = Cell::new(0);
    let click = async || {
        for (node, healthy) in nodes.iter().zip(["first", "second"]) {
            open(node, "rejected").await;
            open(node, "deleted").await;
            assert_eq!(open(node, healthy).await.0, 302);
        }
        rounds.set(rounds.get() + 1);
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    let stored = async || [clicks(&nodes[0], "first").await, clicks(&nodes[0], "second").await];

    let mut lock = db.begin().await.unwrap();
    lock.execute(sql!("lock table click_counts in share mode")).await.unwrap();
    let locked_at = Instant::now();
    while locked_at.elapsed() < Duration::from_secs(5) {
        click().await;
    }
    lock.execute(sql!("delete from urls where name = 'deleted'")).await.unwrap();
    lock.commit().await.unwrap();

    let backlog = rounds.get();
    until("both nodes have caught up", async || {
        click().await;
        stored().await.iter().all(|&clicks| clicks > backlog)
    })
    .await;
    until("each click counts once", async || stored().await == [rounds.get(); 2]).await;
}

#[tokio::test]
async fn clicks_are_stored_while_a_slow_request_drains() {
    let data = Data::new();
    let node = start(&data, &[]);
    let code = code(&node, example("")).await;
    let _slow_client = node.stall_request("/shorten", &[]);

    for _ in 0..30 {
        assert_eq!(open(&node, &code).await.0, 302);
    }
    node.kill_while_draining().await;

    assert_eq!(clicks(&start(&data, &[]), &code).await, 30);
}

#[cfg(feature = "redis")]
#[tokio::test]
async fn a_node_works_while_redis_is_down() {
    let node = start(&Data::local(), &["--redis", "redis://127.0.0.1:1"]);
    code(&node, json!({ "url": "https://example.com/", "alias": "sale" })).await;
    assert_eq!(open(&node, "sale").await.0, 302);
}
