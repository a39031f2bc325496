//! Requests with an `Idempotency-Key`.

use futures_util::future::join_all;
use testing::{Data, Program};

use crate::{client, example, start};

#[tokio::test]
async fn a_retried_request_gets_the_same_link() {
    let data = Data::new();
    let options = ["--api-key", "secret", "--trust", "127.0.0.1"];
    let count = if data.options().contains(&"--redis".to_owned()) { 2 } else { 1 };
    let nodes: Vec<_> = (0..count).map(|_| start(&data, &options)).collect();

    let send = async |node: &Program, address, api_key, target| {
        let request = client()
            .post(node.url("/shorten"))
            // Redis can outlive this test, and the name of the directory is unique.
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
