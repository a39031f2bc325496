//! Requests with an `Idempotency-Key`.

use common::db::sql;
use futures_util::future::join_all;
use serde_json::{Value, json};
use testing::{Data, Program};

use crate::{client, database, example, start};

#[tokio::test]
async fn a_retried_request_gets_the_same_link() {
    let data = Data::new();
    let options = ["--api-key", "secret", "--trust", "127.0.0.1"];
    let count = if data.options().contains(&"--redis".to_owned()) { 2 } else { 1 };
    let nodes: Vec<_> = (0..count).map(|_| start(&data, &options)).collect();

    let send = async |node: &Program, address, api_key, target| {
        let request = client()
            .post(node.url("/shorten"))
            // Use the temporary directory's name as a unique key, because Redis can still have keys
            // from earlier test runs.
            .header("idempotency-key", data.directory().file_name().unwrap().as_encoded_bytes())
            .header("x-forwarded-for", address)
            .header("x-api-key", api_key);
        let response = request.json(&example(target)).send().await.unwrap();
        (response.status().as_u16(), response.text().await.unwrap())
    };

    let repeats = nodes.iter().cycle().take(10).map(|node| send(node, "10.0.0.1", "", "a"));
    let links = join_all(repeats).await;
    assert!(links.iter().all(|link| link.0 == 201 && *link == links[0]), "{links:?}");

    let (status, problem) = send(&nodes[0], "10.0.0.1", "", "b").await;
    assert!(status == 422 && problem.contains("another request"), "{status} {problem}");
    assert_ne!(send(&nodes[0], "10.0.0.2", "", "a").await, links[0]);

    let of_team = send(&nodes[0], "10.0.0.1", "secret", "a").await;
    assert_ne!(of_team, links[0]);
    assert_eq!(send(&nodes[0], "10.0.0.3", "secret", "a").await, of_team);
}

/// Requests one link with a generated code and one with an alias, using the same two idempotency
/// keys on each call. Returns the two statuses.
async fn shorten_both(node: &Program) -> [u16; 2] {
    let send = async |key: &str, link: Value| {
        let request = client().post(node.url("/shorten")).header("idempotency-key", key);
        request.json(&link).send().await.unwrap().status().as_u16()
    };

    let alias = json!({ "url": "https://example.com/", "alias": "sale" });
    [send("code", example("a")).await, send("alias", alias).await]
}

#[tokio::test]
async fn a_failure_before_the_commit_frees_the_idempotency_key() {
    let data = Data::new();
    let node = start(&data, &[]);
    let db = database(&data).await;

    db.execute(sql!("alter table urls rename to lost")).await.unwrap();
    assert_eq!(shorten_both(&node).await, [503; 2]);

    db.execute(sql!("alter table lost rename to urls")).await.unwrap();
    for _ in 0..2 {
        assert_eq!(shorten_both(&node).await, [201; 2]);
    }
    assert_eq!(db.one::<i64>(sql!("select count(*) from urls")).await.unwrap(), 2);
}

#[tokio::test]
async fn after_a_failed_commit_retries_with_the_same_idempotency_key_get_409() {
    let data = Data::local();
    let node = start(&data, &[]);
    let db = database(&data).await;

    // Make every commit fail, with a trigger that violates a deferred foreign key. SQLite only
    // checks such a constraint at the commit.
    for statement in [
        sql!(
            "create table trap(id integer primary key,
                 parent references trap deferrable initially deferred)"
        ),
        sql!(
            "create trigger fail after insert on urls
             begin insert into trap(parent) values (-1); end"
        ),
    ] {
        db.execute(statement).await.unwrap();
    }

    assert_eq!(shorten_both(&node).await, [503; 2]);
    assert_eq!(shorten_both(&node).await, [409; 2]);
}
