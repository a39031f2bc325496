//! Each signal changes the order, and the feed does not depend on the ranking.

use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use serde_json::json;

use crate::site::{EMPTY, PICTURE, Person, Site, VIDEO, id, ids};

async fn top(reader: &Person) -> (String, Vec<i64>) {
    let request = reader.request("GET", "timelines/list/1");
    let response = request.send().await.unwrap().error_for_status().unwrap();
    (
        response.headers()["feed-order"].to_str().unwrap().to_owned(),
        ids(&response.json().await.unwrap()),
    )
}

#[tokio::test]
async fn age_reactions_relationship_kind_and_diversity_decide() {
    let mut site = Site::start(&[EMPTY, &["--ranking-timeout", "25s"]].concat()).await;
    let reader = site.person("ada").await;
    let authors =
        join_all(["a", "b", "c", "d", "e", "f", "g", "h"].map(|name| site.person(name))).await;
    join_all(authors.iter().map(|author| reader.follow(author))).await;

    // Each signal must win against the plain order, in which later posts come first.
    let liked = authors[0].post("liked by many").await;
    join_all(authors.iter().map(|fan| fan.react(liked, "favourite"))).await;
    let of_friend = id(&authors[1].post_file(PICTURE).await);
    authors[1].follow(&reader).await;
    let video = id(&authors[2].post_file(VIDEO).await);
    let of_favorite = authors[3].post("the reader liked an old post of mine").await;
    let picture = id(&authors[4].post_file(PICTURE).await);
    let plain = authors[5].post("plain").await;
    let (further, newest) = (authors[6].post("one").await, authors[6].post("two").await);
    let (yesterday, old) = (authors[7].post("yesterday").await, authors[3].post("old").await);
    reader.react(old, "favourite").await;
    site.sql(&format!("update posts set created = created - 86400000 where id = {yesterday}"))
        .await;
    site.sql(&format!(
        "update posts set created = created - 186400000, weight = null where id = {old}"
    ))
    .await;
    site.crash();

    let expected =
        vec![liked, of_friend, video, of_favorite, picture, newest, plain, further, yesterday, old];
    assert_eq!(top(&reader).await, ("ranked".to_owned(), expected));
}

#[tokio::test]
async fn the_reads_of_one_account_wait_for_each_other_and_not_for_those_of_others() {
    let mut site = Site::start(EMPTY).await;
    site.nodes.truncate(1);
    let ada = site.person("ada").await;
    let bob = site.person("bob").await;
    ada.set(json!({ "ranking": "hangs" })).await;

    // Each read takes the 200 ms of the ranking, and four of them run concurrently.
    let start = Instant::now();
    let mut reads: FuturesUnordered<_> = (0..40).map(|_| top(&bob)).collect();
    reads.next().await;
    let of_bob = async { (reads.count().await, start.elapsed()).1 };
    let of_ada = async { (top(&ada).await, start.elapsed()).1 };

    let (bob_done, ada_done) = tokio::join!(of_bob, of_ada);
    assert!(bob_done >= Duration::from_secs(2) && ada_done < bob_done, "{bob_done:?} {ada_done:?}");
}

#[tokio::test]
async fn the_feed_is_in_plain_order_if_the_ranking_fails_or_hangs() {
    let site = Site::start(EMPTY).await;
    let ada = site.person("ada").await;
    let (video, text) = (id(&ada.post_file(VIDEO).await), ada.post("text").await);
    for fault in ["fails", "hangs"] {
        ada.set(json!({ "ranking": fault })).await;
        // More readers than the ranking has room for.
        for answer in join_all((0..80).map(|_| top(&ada))).await {
            assert_eq!(answer, ("plain".to_owned(), vec![text, video]));
        }
    }
    ada.set(json!({ "ranking": "works" })).await;
    testing::until("the ranking is back", async || top(&ada).await.1 == [video, text]).await;
}
