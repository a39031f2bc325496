//! Conversations and messages in normal operation, without faults.

use serde_json::json;
use testing::{Data, ok, status, until};

use crate::socket::Socket;
use crate::support::{group_of, new_group, offline_users, start, users};

#[tokio::test]
async fn two_users_share_a_single_direct_conversation() {
    let node = start(&Data::new(), &[]);
    let [ada, bob] = users(&node, 0..2).await.try_into().unwrap();
    let mut reader = Socket::subscribed(&node, &bob, "@p1").await;

    for (one, other) in [(&ada, &bob), (&bob, &ada)] {
        let request =
            one.request(&node, "POST /conversations").json(&json!({ "members": [other.name] }));
        assert_eq!(ok(request).await["id"], "p0.p1");
    }
    assert_eq!(reader.push().await["pub"]["data"], json!({ "joined": "p0.p1" }));

    reader.call("subscribe", "p0.p1", json!({})).await;
    Socket::of(&node, &ada).await.say("p0.p1", "Grüße 👋").await;
    let message = reader.push().await["pub"].take();
    assert_eq!([&message["info"]["user"], &message["data"]["text"]], ["p0", "Grüße 👋"]);

    assert_eq!(status(ada.request(&node, "PUT /conversations/p0.p1/members/bob")).await, 403);
}

#[tokio::test]
async fn a_group_has_at_most_500_members() {
    let data = Data::new();
    let node = start(&data, &[]);
    let all = users(&node, 0..2).await;
    let mut names = offline_users(&data, 498).await;
    names.push(all[1].name.clone());
    let id = group_of(&node, &all[0], &names).await;
    Socket::of(&node, &all[0]).await.say(&id, "hello").await;
    assert_eq!(Socket::subscribed(&node, &all[1], &id).await.text().await, "hello");

    let change = |method, name| {
        status(all[0].request(&node, &format!("{method} /conversations/{id}/members/{name}")))
    };

    assert_eq!(change("PUT", "bob").await, 422);
    assert_eq!(change("DELETE", "offline7").await, 204);
    let mut both = <[_; 2]>::from(tokio::join!(change("PUT", "ada"), change("PUT", "bob")));
    both.sort_unstable();
    assert_eq!(both, [204, 422]);

    names.push("bob".to_owned());
    let too_many = json!({ "title": "All", "members": names });
    assert_eq!(status(all[0].request(&node, "POST /conversations").json(&too_many)).await, 422);
}

#[tokio::test]
async fn a_retried_message_gets_the_offset_of_the_original() {
    let node = start(&Data::new(), &[]);
    let (id, [ada, bob]) = new_group(&node).await;
    let mut ada = Socket::of(&node, &ada).await;
    let mut bob = Socket::of(&node, &bob).await;
    for (text, offset) in [("a", 1), ("b", 2), ("a", 1)] {
        assert_eq!(ada.say(&id, text).await["offset"], offset);
    }
    let other = json!({ "data": { "client_id": "a", "text": "different" } });
    assert_eq!(ada.call("publish", &id, other).await["code"], 107);
    assert_eq!(bob.say(&id, "a").await["offset"], 3);
}

#[tokio::test]
async fn a_message_is_sent_then_delivered_then_read() {
    let node = start(&Data::new(), &[]);
    let (id, [ada, bob, eve]) = new_group(&node).await;
    let mut sender = Socket::of(&node, &ada).await;
    sender.call("subscribe", &id, json!({ "channel": format!("receipts:{id}") })).await;
    assert_eq!(sender.push().await["pub"]["data"], json!({ "delivered": 0, "read": 0 }));
    sender.say(&id, "one").await;

    let mut reader = Socket::subscribed(&node, &bob, &id).await;
    assert_eq!(reader.text().await, "one");
    assert_eq!(ping(&mut reader).await, "{}");
    sender.say(&id, "two").await;
    assert_eq!(reader.text().await, "two");
    // The sender's receipt shows the progress of the slowest member. Eve reads both messages, so
    // that member is Bob. His pong (`{}`) confirms delivery of only message 1, because message 2
    // was sent after the ping.
    Socket::of(&node, &eve).await.mark_read(&id, 2).await;
    reader.send("{}").await;
    assert_eq!(sender.push().await["pub"]["data"], json!({ "delivered": 1, "read": 0 }));

    reader.answers_pings = false;
    assert_eq!(reader.mark_read(&id, 3).await["code"], 107);
    reader.mark_read(&id, 2).await;
    assert_eq!(sender.push().await["pub"]["data"], json!({ "delivered": 2, "read": 2 }));
}

#[tokio::test]
async fn receipts_are_stored_while_a_slow_request_drains() {
    let data = Data::new();
    let node = start(&data, &[]);
    let (id, [ada, bob]) = new_group(&node).await;
    Socket::of(&node, &ada).await.say(&id, "one").await;

    let mut reader = Socket::subscribed(&node, &bob, &id).await;
    assert_eq!(reader.text().await, "one");
    assert_eq!(ping(&mut reader).await, "{}");

    let authorization = format!("authorization: Bearer {}", ada.token);
    let _slow_client = node.stall_request("/conversations", &[&authorization]);
    reader.send("{}").await;
    // The reply to a later command proves that the server has read the pong.
    reader.call("presence_stats", &id, json!({})).await;
    node.kill_while_draining().await;

    assert_eq!(bob.delivered(&start(&data, &[]), &id).await, 1);
}

async fn ping(socket: &mut Socket) -> String {
    futures_util::StreamExt::next(&mut socket.stream).await.unwrap().unwrap().to_string()
}

#[tokio::test]
async fn a_reconnecting_app_gets_all_undelivered_messages() {
    let node = start(&Data::new(), &[]);
    let (id, [ada, bob]) = new_group(&node).await;
    let mut sender = Socket::of(&node, &ada).await;

    sender.say(&id, "old").await;
    let mut app = Socket::subscribed(&node, &bob, &id).await;
    tokio::select! {
        code = app.run() => panic!("closed with {code}"),
        () = until("it is delivered", async || bob.delivered(&node, &id).await == 1) => drop(app),
    }

    for number in 0..100 {
        sender.say(&id, &number.to_string()).await;
    }

    let mut list = ok(bob.request(&node, "GET /conversations")).await;
    let preview = list[0].as_object_mut().unwrap().remove("preview").unwrap();
    assert_eq!([&preview["user"], &preview["text"]], ["p0", "99"]);
    assert_eq!(
        list,
        json!([{
            "id": id,
            "title": "Group",
            "owner": "p0",
            "last": 101,
            "delivered": 1,
            "read": 0,
        }])
    );

    let mut app = Socket::subscribed(&node, &bob, &id).await;
    for number in 0..100 {
        assert_eq!(app.text().await, number.to_string());
    }
}

#[tokio::test]
async fn history_can_be_paged_in_both_directions() {
    let node = start(&Data::new(), &[]);
    let (id, [ada]) = new_group(&node).await;
    let mut socket = Socket::of(&node, &ada).await;
    for text in ["a", "b", "c", "d", "e"] {
        socket.say(&id, text).await;
    }
    for (query, expected) in [
        (json!({}), ""),
        (json!({ "limit": -1 }), "abcde"),
        (json!({ "limit": 2, "reverse": true }), "ed"),
        (json!({ "limit": 2, "since": { "offset": 1 } }), "bc"),
        (json!({ "limit": 9, "since": { "offset": 4 }, "reverse": true }), "cba"),
    ] {
        let history = socket.call("history", &id, query).await;
        let page = history["publications"].as_array().unwrap().iter();
        assert_eq!(
            page.filter_map(|message| message["data"]["text"].as_str()).collect::<String>(),
            expected
        );
    }
    for since in [json!({ "offset": i64::MAX }), json!({ "offset": -1 }), json!({ "epoch": "old" })]
    {
        assert_eq!(
            socket.call("history", &id, json!({ "limit": 9, "since": since })).await["code"],
            112
        );
    }
}
