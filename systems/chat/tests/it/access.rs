//! Tests that users, and web pages on other sites, cannot access more than they are authorized for.

use serde_json::json;
use testing::{Data, ok, status};

use crate::socket::Socket;
use crate::support::{User, group, http, new_group, start, users};

#[tokio::test]
async fn only_members_can_access_a_conversation() {
    let node = start(&Data::new(), &[]);
    let (id, [ada, removed]) = new_group(&node).await;
    let upload = ok(ada.upload(&node, &id, "audio/mpeg", b"secret")).await;
    let upload = upload["id"].as_str().unwrap();
    assert_eq!(
        status(ada.request(&node, &format!("DELETE /conversations/{id}/members/p1"))).await,
        204
    );

    for eve in [removed, users(&node, 2..3).await.remove(0), User::operator(&node).await] {
        let mut socket = Socket::of(&node, &eve).await;

        for id in [&id, "@p0", "unknown"] {
            for method in ["subscribe", "history", "presence", "presence_stats"] {
                assert_eq!(socket.call(method, id, json!({})).await["code"], 103, "{method}");
            }
            let receipts = json!({ "channel": format!("receipts:{id}") });
            assert_eq!(socket.call("subscribe", id, receipts).await["code"], 103);
            assert_eq!(socket.say(id, "hello").await["code"], 103);
            assert_eq!(socket.mark_read(id, 0).await["code"], 103);
        }

        let attachment = format!("attachments/{upload}");
        for (method, path) in [
            ("GET", "members"),
            ("PUT", "members/p2"),
            ("DELETE", "members/p0"),
            ("POST", "attachments"),
            ("GET", &attachment),
        ] {
            let line = format!("{method} /conversations/{id}/{path}");
            assert_eq!(status(eve.request(&node, &line)).await, 403, "{line}");
        }

        assert_eq!(ok(eve.request(&node, "GET /conversations")).await, json!([]));

        let own = group(&node, std::slice::from_ref(&eve)).await;
        assert_eq!(
            status(eve.request(&node, &format!("GET /conversations/{own}/{attachment}"))).await,
            404
        );
        let forward = json!({ "data": { "client_id": "1", "attachment": upload } });
        assert_eq!(socket.call("publish", &own, forward).await["code"], 107);
    }
    assert_eq!(Socket::of(&node, &ada).await.say(&id, "first").await["offset"], 1);
}

#[tokio::test]
async fn only_the_owner_can_add_or_remove_other_members() {
    let node = start(&Data::new(), &[]);
    let (id, [ada, bob, _]) = new_group(&node).await;
    for (user, method, name, expected) in [
        (&bob, "PUT", "bob", 403),
        (&bob, "DELETE", "p2", 403),
        (&ada, "PUT", "nobody%00", 422),
        (&ada, "DELETE", "p0", 204),
        (&ada, "PUT", "p0", 403),
        (&bob, "DELETE", "p2", 204),
    ] {
        let line = format!("{method} /conversations/{id}/members/{name}");
        assert_eq!(status(user.request(&node, &line)).await, expected, "{line}");
    }
}

#[tokio::test]
async fn a_removed_member_gets_no_further_messages_on_any_node() {
    let data = Data::new();
    let node = start(&data, &[]);
    let other = start(&data, &[]);
    let (id, [ada, bob]) = new_group(&node).await;
    let mut sender = Socket::of(&node, &ada).await;
    let mut sockets =
        [Socket::subscribed(&node, &bob, &id).await, Socket::subscribed(&other, &bob, &id).await];
    let mut witness = Socket::subscribed(&other, &ada, &id).await;

    sender.say(&id, "before").await;
    for socket in &mut sockets {
        assert_eq!(socket.text().await, "before");
    }

    status(ada.request(&node, &format!("DELETE /conversations/{id}/members/p1"))).await;
    sender.say(&id, "after").await;
    assert_eq!([witness.text().await, witness.text().await], ["before", "after"]);

    for socket in &mut sockets {
        assert_eq!(socket.push().await["unsubscribe"]["code"], 2000);
        assert_eq!(socket.say(&id, "still here").await["code"], 103);
        assert!(socket.pushes.is_empty());
    }
}

#[tokio::test]
async fn a_cross_origin_request_cannot_use_the_session_cookie() {
    let node = start(&Data::new(), &[]);
    let url = node.url("");
    let cookie = format!("chat_session={}", User::operator(&node).await.token);
    let mut own = Socket::open(&url, &[("cookie", &cookie), ("origin", &url)]).await.unwrap();
    assert_eq!(own.try_call("connect", json!({})).await.unwrap()["pong"], true);
    for origin in ["https://evil.example", "http://127.0.0.1:1", "null"] {
        assert_eq!(
            Socket::open(&url, &[("cookie", &cookie), ("origin", origin)]).await.err(),
            Some(403)
        );
        let request = http().post(node.url("/demo/cut")).header("cookie", &cookie);
        assert_eq!(status(request.header("origin", origin)).await, 403);
    }
}

#[tokio::test]
async fn a_socket_needs_a_valid_token_as_long_as_it_is_open() {
    let node = start(&Data::new(), &[]);
    for connect in [json!({}), json!({ "token": "wrong" })] {
        let mut socket = Socket::open(&node.url(""), &[]).await.unwrap();
        assert_eq!(socket.try_call("connect", connect).await, Err(3500));
    }
    let mut silent = Socket::open(&node.url(""), &[]).await.unwrap();
    let ada = User::operator(&node).await;
    let mut socket = Socket::of(&node, &ada).await;
    status(ada.request(&node, "DELETE /account/tokens")).await;
    assert_eq!([socket.closed().await, silent.closed().await], [3500, 3502]);
}

#[tokio::test]
async fn demo_routes_need_an_operator_and_get_404_with_the_no_demo_option() {
    let data = Data::new();
    let demo = start(&data, &[]);
    let real = start(&data, &["--no-demo"]);
    let ada = User::operator(&demo).await;
    let eve = users(&demo, 0..1).await.remove(0);
    for line in ["POST /demo/bob", "POST /demo/cut"] {
        assert_eq!(status(eve.request(&demo, line)).await, 403);
        assert_eq!(status(ada.request(&real, line)).await, 404);
    }
}
