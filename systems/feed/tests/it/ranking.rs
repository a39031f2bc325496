//! Checks that each ranking signal affects the order of posts, and that the feed still works if the
//! ranking fails.

use futures_util::future::join_all;
use serde_json::json;

use crate::support::{EMPTY, HTTP, IMAGE, Site, User, id, ids};

async fn top(reader: &User) -> (String, Vec<i64>) {
    let request = reader.request("GET", "timelines/list/1");
    let response = request.send().await.unwrap().error_for_status().unwrap();
    (
        response.headers()["feed-order"].to_str().unwrap().to_owned(),
        ids(&response.json().await.unwrap()),
    )
}

#[tokio::test]
async fn posts_are_ranked_by_age_reactions_relationship_kind_and_diversity() {
    let mut site = Site::start(&[EMPTY, &["--ranking-timeout", "25s"]].concat()).await;
    let reader = site.user("ada").await;
    let authors =
        join_all(["a", "b", "c", "d", "e", "f", "g", "h"].map(|name| site.user(name))).await;
    join_all(authors.iter().map(|author| reader.follow(author))).await;

    // Create the posts roughly from best to worst. Newest-first order is then nearly the reverse of
    // the expected order, so the test only passes if each ranking signal has an effect.
    let liked = authors[0].post("liked by many").await;
    join_all(authors.iter().map(|fan| fan.react(liked, "favourite"))).await;
    let of_friend = id(&authors[1].post_file(IMAGE).await);
    authors[1].follow(&reader).await;
    let video = id(&authors[2].post_file(&testing::media::video(b"frame")).await);
    let of_favorite = authors[3].post("the reader liked an old post of mine").await;
    let image = id(&authors[4].post_file(IMAGE).await);
    let plain = authors[5].post("plain").await;
    let further = authors[6].post("one").await;
    let newest = authors[6].post("two").await;
    let yesterday = authors[7].post("yesterday").await;
    let old = authors[3].post("old").await;
    reader.react(old, "favourite").await;
    site.sql(&format!("update posts set created = created - 86400000 where id = {yesterday}"))
        .await;
    site.sql(&format!(
        "update posts set created = created - 186400000, weight = null where id = {old}"
    ))
    .await;
    site.crash();

    let expected =
        vec![liked, of_friend, video, of_favorite, image, newest, plain, further, yesterday, old];
    assert_eq!(top(&reader).await, ("ranked".to_owned(), expected));
}

#[tokio::test]
async fn the_feed_is_chronological_if_the_ranking_fails_or_hangs() {
    let site = Site::start(EMPTY).await;
    let ada = site.user("ada").await;
    let video = id(&ada.post_file(&testing::media::video(b"frame")).await);
    let text = ada.post("text").await;
    for fault in ["fails", "hangs"] {
        ada.set(json!({ "ranking": fault })).await;
        // Send 80 requests at once, which is more than one node's bulkhead can run or queue.
        for answer in join_all((0..80).map(|_| top(&ada))).await {
            assert_eq!(answer, ("plain".to_owned(), vec![text, video]));
        }
    }

    let mut fallbacks = 0;
    for node in &site.nodes {
        let metrics = HTTP.get(node.url("/metrics")).send().await.unwrap().text().await.unwrap();
        let count = metrics.lines().find_map(|line| line.strip_prefix("ranking_fallbacks_total "));
        fallbacks += count.unwrap().parse::<u32>().unwrap();
    }
    // All 80 requests have fallen back, for each of the two faults.
    assert_eq!(fallbacks, 160);

    ada.set(json!({ "ranking": "works" })).await;
    testing::until("the ranking is back", async || top(&ada).await.1 == [video, text]).await;
}
