//! Reactions, threads, notifications, and repeated requests.

use futures_util::future::join_all;
use serde_json::json;
use testing::{answer, ok, until};

use crate::site::{EMPTY, Person, Site, id, ids};

#[tokio::test]
async fn reactions_count_once_and_can_be_taken_back() {
    let site = Site::start(EMPTY).await;
    let (ada, bob) = (site.person("ada").await, site.person("bob").await);
    let post = ada.post("hello").await;
    join_all(["favourite", "reblog"].repeat(4).into_iter().map(|action| bob.react(post, action)))
        .await;
    let reply = bob.reply(post).await;
    let fields = ["favourites_count", "reblogs_count", "replies_count", "favourited", "reblogged"];
    let status = bob.react(post, "favourite").await;
    assert_eq!(json!(fields.map(|name| &status[name])), json!([1, 1, 1, true, true]));
    assert_eq!(ids(&bob.get("favourites").await), [post]);
    assert_eq!(ids(&ada.get(&format!("statuses/{post}/reblogged_by")).await), [bob.id]);
    assert_eq!(ids(&ada.get("notifications").await).len(), 3);
    assert_eq!(id(&ada.get("notifications?types[]=mention").await[0]["status"]), reply);
    assert_eq!(bob.get("notifications").await, json!([]));

    bob.delete(reply).await;
    bob.react(post, "unreblog").await;
    bob.react(post, "unfavourite").await;
    let status = bob.react(post, "unfavourite").await;
    assert_eq!(json!(fields.map(|name| &status[name])), json!([0, 0, 0, false, false]));

    // Neither a repeated reaction nor that of the author raises the post.
    let weight = site.sql("select weight from posts").await;
    join_all([&ada, &bob].map(|person| person.react(post, "favourite"))).await;
    assert_eq!(site.sql("select weight from posts").await, weight);
}

#[tokio::test]
async fn each_reply_follows_its_parent_and_mentions_notify() {
    let site = Site::start(EMPTY).await;
    let (ada, bob) = (site.person("ada").await, site.person("bob").await);
    let root = ada.post("Hello, @Bob!").await;
    ada.post("not me@bob or @bob@elsewhere").await;
    let (first, second) = (ada.reply(root).await, ada.reply(root).await);
    let deep = ada.reply(first).await;
    assert_eq!(
        ids(&bob.get(&format!("statuses/{root}/context")).await["descendants"]),
        [first, deep, second]
    );
    assert_eq!(
        ids(&bob.get(&format!("statuses/{deep}/context")).await["ancestors"]),
        [root, first]
    );
    assert_eq!(id(&bob.get("notifications").await[0]["status"]), root);
    assert_eq!(ids(&bob.get("timelines/public?limit=2").await), [deep, second]);
}

#[tokio::test]
async fn a_repeated_request_posts_once_and_keys_belong_to_people() {
    let site = Site::start(EMPTY).await;
    let (ada, bob) = (site.person("ada").await, site.person("bob").await);
    let post = async |person: &Person, mut fields: serde_json::Value| {
        fields["status"] = "once".into();
        answer(person.draft(&fields).header("idempotency-key", "7")).await
    };
    assert_eq!(post(&ada, json!({ "media_ids": [1] })).await.0, 422);
    let upload = ok(ada.upload(crate::site::PICTURE)).await;
    for (_, status) in
        join_all((0..6).map(|_| post(&ada, json!({ "media_ids": [upload["id"]] })))).await
    {
        assert_eq!(ada.feed().await, [id(&status)]);
    }
    assert_eq!(post(&bob, json!({})).await.1["account"]["acct"], "bob");
}

#[tokio::test]
async fn all_nodes_forget_a_deleted_post() {
    let site = Site::start(EMPTY).await;
    let ada = site.person("ada").await;
    let readers =
        join_all(site.nodes.chunks(1).map(|node| Person::new(node, ada.token.clone()))).await;
    let post = ada.post("a mistake").await;
    let path = format!("statuses/{post}");
    join_all(readers.iter().map(|reader| reader.get(&path))).await;
    ada.delete(post).await;
    for reader in readers {
        until("the post is gone", async || answer(reader.request("GET", &path)).await.0 == 404)
            .await;
    }
}
