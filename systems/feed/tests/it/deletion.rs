//! Deleted posts disappear from all nodes, and changes invalidate the other nodes' caches.

use std::time::Instant;

use serde_json::json;
use testing::{Data, Program, answer, ok, until};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::support::{EMPTY, FEED, IMAGE, Site, User, id};

/// This test allows no delay, so it needs no clock: the very first request after the deletion must
/// not show the post.
#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_post_is_gone_on_all_nodes_immediately_even_while_redis_is_frozen() {
    let Some((site, is_frozen)) = two_nodes().await else { return };
    let here = User::new(&site.nodes[..1], site.user("ada").await.token).await;
    let there = User::new(&site.nodes[1..], site.user("bob").await.token).await;
    there.follow(&here).await;

    for freezes in [false, true] {
        is_frozen.send_replace(freezes);
        let parent = here.post("parent").await;
        let upload = ok(here.upload(IMAGE)).await;
        let draft = json!({
            "status": "oops @bob #tag",
            "in_reply_to_id": parent,
            "media_ids": [upload["id"]],
        });
        let post = id(&ok(here.draft(&draft)).await);

        there.react(post, "favourite").await;
        let boost = id(&there.react(post, "reblog").await);
        let reply = there.reply(post).await;
        let paths = [
            format!("statuses/{post}"),
            format!("statuses/{boost}"),
            format!("statuses/{parent}/context"),
            format!("statuses/{reply}/context"),
            format!("accounts/{}/statuses", here.id),
            format!("accounts/{}/statuses", there.id),
            "timelines/home".to_owned(),
            "timelines/list/1".to_owned(),
            "timelines/public".to_owned(),
            "timelines/tag/tag".to_owned(),
            "favourites".to_owned(),
            "notifications".to_owned(),
        ];
        let shows_it = async |path: &str| {
            let (status, body) = answer(there.request("GET", path)).await;
            assert!([200, 404].contains(&status), "{path}: {status} {body}");
            body.to_string().contains("oops")
        };

        for path in &paths {
            assert!(shows_it(path).await, "{path}");
        }
        here.delete(post).await;
        for path in &paths {
            assert!(!shows_it(path).await, "{path}, Redis is frozen: {freezes}");
        }

        let (_, file) = upload["url"].as_str().unwrap().split_once("/media/").unwrap();
        assert_eq!(answer(there.request("GET", &format!("/media/{file}"))).await.0, 404);
    }
}

/// `until` times out before the caches' TTL expires, so this test cannot pass just because the
/// stale entries have expired.
#[tokio::test(flavor = "multi_thread")]
async fn other_nodes_see_new_like_and_post_counts_even_while_redis_is_frozen() {
    let Some((site, is_frozen)) = two_nodes().await else { return };
    let token = site.user("ada").await.token;
    let here = User::new(&site.nodes[..1], token.clone()).await;
    let there = User::new(&site.nodes[1..], token).await;

    for freezes in [false, true] {
        let post = here.post("hello").await;
        is_frozen.send_replace(freezes);

        let likes =
            async || there.get(&format!("statuses/{post}")).await["favourites_count"].take();
        assert_eq!(likes().await, 0);
        here.react(post, "favourite").await;

        let liked_at = Instant::now();
        until("the other node shows the like", async || likes().await == 1).await;
        println!("Redis is frozen: {freezes}; seen after {:?}", liked_at.elapsed());

        let posts =
            async || there.get("accounts/verify_credentials").await["statuses_count"].take();
        until("the other node counts the post", async || posts().await == 1).await;
        here.delete(post).await;
        until("the other node counts the deletion", async || posts().await == 0).await;
    }
}

async fn two_nodes() -> Option<(Site, watch::Sender<bool>)> {
    let Ok(redis) = std::env::var("TEST_REDIS") else {
        testing::skip("several nodes need TEST_REDIS");
        return None;
    };

    let (proxy, is_frozen) = proxy(&redis).await;
    let data = Data::new();
    let options = data.options().iter().map(|word| if *word == redis { &*proxy } else { word });
    let options: Vec<_> = options.chain(EMPTY.iter().copied()).collect();
    let nodes =
        Vec::from([(); 2].map(|()| Program::start(FEED, &Data::without_options(), &options)));
    Some((Site::of(nodes, data).await, is_frozen))
}

/// Returns the URL of a proxy to Redis, and a switch that permanently stops the proxy from
/// forwarding.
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
