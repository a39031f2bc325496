//! The caches of several nodes.

use std::time::Instant;

use testing::{Data, Program, status, until};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::site::{EMPTY, FEED, Person, Site};

/// `until` gives up before the TTL of the caches ends, so only an invalidation can pass.
#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_post_disappears_from_all_nodes_even_while_redis_is_frozen() {
    let Ok(redis) = std::env::var("TEST_REDIS") else {
        return testing::skip("several nodes need TEST_REDIS");
    };
    let (proxy, is_frozen) = proxy(&redis).await;
    let data = Data::local();
    let options = [EMPTY, &["--redis", &proxy]].concat();
    let nodes = Vec::from([(); 2].map(|()| Program::start(FEED, &data, &options)));
    let site = Site::of(nodes, data).await;

    let token = site.person("ada").await.token;
    let here = Person::new(&site.nodes[..1], token.clone()).await;
    let there = Person::new(&site.nodes[1..], token).await;

    for freezes in [false, true] {
        let post = here.post("oops").await;
        site.settle().await;
        is_frozen.send_replace(freezes);

        let read = async || status(there.request("GET", &format!("statuses/{post}"))).await;
        assert_eq!(read().await, 200);
        here.delete(post).await;

        let deleted_at = Instant::now();
        until("the other node has forgotten the post", async || read().await == 404).await;
        println!("Redis is frozen: {freezes}; gone after {:?}", deleted_at.elapsed());
    }
}

/// Returns the URL of a proxy to Redis, and a switch that makes it stop forwarding for good.
async fn proxy(redis: &str) -> (String, watch::Sender<bool>) {
    let target = reqwest::Url::parse(redis).unwrap().socket_addrs(|| Some(6379)).unwrap()[0];
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let (switch, is_frozen) = watch::channel(false);

    tokio::spawn(async move {
        while let Ok((mut node, _)) = listener.accept().await {
            let mut redis = TcpStream::connect(target).await.unwrap();
            let mut is_frozen = is_frozen.clone();
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = is_frozen.wait_for(|is_frozen| *is_frozen) => {}
                    _ = tokio::io::copy_bidirectional(&mut node, &mut redis) => return,
                }
                _ = tokio::io::copy(&mut node, &mut tokio::io::sink()).await;
            });
        }
    });
    (url, switch)
}
