//! Clients that do not read, send too much, or send nonsense.

use std::time::Instant;

use serde_json::json;
use testing::{Data, Program, status};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::Message;

use crate::socket::Socket;
use crate::support::{CHAT, metrics, new_group, start};

#[tokio::test]
async fn a_client_that_never_reads_is_disconnected_and_loses_no_messages() {
    let node = start(&Data::new(), &[]);
    let (id, [ada, bob]) = new_group(&node).await;
    let mut stuck = Socket::subscribed(&node, &bob, &id).await;
    let mut healthy = Socket::subscribed(&node, &ada, &id).await;

    let texts = (0..60).map(|number| format!("{number:<4000}"));
    for text in texts.clone() {
        healthy.say(&id, &text).await;
        assert_eq!(healthy.text().await, text);
    }

    stuck.answers_pings = false;
    assert_eq!(stuck.closed().await, 3008);
    assert!(stuck.pushes.len() <= 24, "the server did not pause");

    let mut again = Socket::subscribed(&node, &bob, &id).await;
    for text in texts {
        assert_eq!(again.text().await, text);
    }
}

#[tokio::test]
async fn a_flooding_socket_is_closed_while_other_users_keep_chatting() {
    let node = start(&Data::new(), &[]);
    let (id, [ada, first, second, third]) = new_group(&node).await;
    let mut healthy = Socket::subscribed(&node, &ada, &id).await;

    let commands = Message::text("{\"id\":1,\"x\":{}}\n".repeat(5000));
    let pongs = Message::text("{}\n".repeat(5000));
    let ping = Message::Ping(Vec::new().into());

    for (eve, frame, times) in [(first, commands, 1), (second, pongs, 1), (third, ping, 5000)] {
        let mut flood = Socket::of(&node, &eve).await;
        for _ in 0..times {
            flood.send(frame.clone()).await;
        }
        let (code, _) = tokio::join!(flood.closed(), healthy.say(&id, &eve.name));
        assert_eq!(code, 3013);
        assert_eq!(healthy.text().await, eve.name);
    }
}

/// Sends one frame with `count` copies of a command, and returns how many were accepted. Asserts
/// that the rest got the temporary rate limit error.
async fn accepted(socket: &mut Socket, method: &str, id: &str, count: usize) -> usize {
    let line = json!({ "id": 1, method: { "channel": format!("chat:{id}") } });
    socket.send(vec![line.to_string(); count].join("\n")).await;

    let mut accepted = 0;
    for _ in 0..count {
        let reply = socket.reply().await.unwrap();
        match reply.get("error") {
            None => accepted += 1,
            Some(error) => assert!(error["code"] == 111 && error["temporary"] == true, "{error}"),
        }
    }
    accepted
}

#[tokio::test]
async fn a_flood_of_subscriptions_is_limited_across_sockets() {
    let node = start(&Data::new(), &[]);
    let (id, [eve, ada]) = new_group(&node).await;

    let start = Instant::now();
    let mut total = 0;
    loop {
        let count = accepted(&mut Socket::of(&node, &eve).await, "subscribe", &id, 500).await;
        total += count;
        // The limit allows a burst of 8,200 subscriptions, and then 500 per second.
        assert!(total as f64 <= 8200.0 + 500.0 * start.elapsed().as_secs_f64());
        if count < 500 {
            break;
        }
    }

    assert!(total >= 8000);
    assert_eq!(accepted(&mut Socket::of(&node, &ada).await, "subscribe", &id, 500).await, 500);
    assert_eq!(Socket::of(&node, &eve).await.say(&id, "hello").await["offset"], 1);
}

#[tokio::test]
async fn a_rate_limited_client_stays_connected_and_still_receives_messages() {
    let node = start(&Data::new(), &[]);
    let (id, [ada, bob]) = new_group(&node).await;
    let mut greedy = Socket::of(&node, &bob).await;
    while accepted(&mut greedy, "history", &id, 200).await == 200 {}

    // Act like an app that loads the history of 200 conversations each time it connects.
    for _ in 0..6 {
        greedy = Socket::subscribed(&node, &bob, &id).await;
        accepted(&mut greedy, "history", &id, 200).await;
    }
    Socket::of(&node, &ada).await.say(&id, "hello").await;
    assert_eq!(greedy.text().await, "hello");
}

#[tokio::test]
async fn all_sockets_of_a_user_share_one_message_limit() {
    let node =
        Program::start(CHAT, &Data::new(), &["--demo-password", "secret", "--limit", "2/day"]);
    let (id, [ada, bob]) = new_group(&node).await;
    let mut sockets = Vec::new();
    for number in 0..32 {
        sockets.push(Socket::of(&node, &ada).await);
        let reply = sockets[number].say(&id, &number.to_string()).await;
        assert_eq!(reply["code"] == 111, number >= 2);
    }
    assert_eq!(Socket::connect(&node.url(""), &ada).await.err(), Some(3013));
    assert_eq!(Socket::of(&node, &bob).await.say(&id, "hello").await["offset"], 3);
}

#[tokio::test]
async fn a_bad_frame_closes_the_websocket_with_the_matching_close_code() {
    let node = start(&Data::new(), &[]);
    let (_, [eve]) = new_group(&node).await;
    let malformed =
        ["", "{", "[]", r#"{"id":1}"#, r#"{"id":-1,"rpc":{}}"#, &"{\"a\":".repeat(9999)];
    let others = [(Message::binary(vec![1]), 3501), (Message::text(" ".repeat(131_073)), 1009)];

    for (frame, code) in malformed.map(|text| (text.into(), 3501)).into_iter().chain(others) {
        let mut socket = Socket::of(&node, &eve).await;
        socket.send(frame).await;
        assert_eq!(socket.closed().await, code);
    }

    let invalid_utf8 = &b"\x81\x81\0\0\0\0\xff"[..];
    let head_of_a_terabyte = b"\x81\xff\0\0\x01\0\0\0\0\0\0\0\0\0";
    for (bytes, code) in [(invalid_utf8, 3501), (head_of_a_terabyte, 1009)] {
        let mut socket = Socket::of(&node, &eve).await;
        socket.stream.get_mut().write_all(bytes).await.unwrap();
        assert_eq!(socket.closed().await, code);
    }
}

#[tokio::test]
async fn an_invalid_command_gets_a_descriptive_error_and_stores_nothing() {
    let node = start(&Data::new(), &[]);
    let (id, [eve]) = new_group(&node).await;
    let mut socket = Socket::of(&node, &eve).await;
    for (method, parameters, expected) in [
        ("publish", json!({ "data": { "text": "a" } }), "`client_id`"),
        ("publish", json!({ "data": { "client_id": "\0", "text": "a" } }), "`client_id`"),
        ("publish", json!({ "data": { "client_id": "1" } }), "needs some text"),
        ("publish", json!({ "data": { "client_id": "1", "text": " \n" } }), "needs some text"),
        ("publish", json!({ "data": { "client_id": "1", "text": "a".repeat(4097) } }), "4096"),
        ("publish", json!({ "data": { "client_id": "1", "attachment": "\0" } }), "`attachment`"),
        ("publish", json!({ "data": { "client_id": "1", "user": "ada" } }), "`user`"),
        ("history", json!({ "limit": 101 }), "`limit`"),
        ("subscribe", json!({ "channel": "chat:\0" }), "conversation"),
        ("subscribe", json!({ "channel": "news" }), "channel"),
        ("rpc", json!({ "method": "shout" }), "`read`"),
    ] {
        let error = socket.call(method, &id, parameters).await;
        assert!(error["code"] == 107 && error.to_string().contains(expected), "{error}");
    }
    assert_eq!(socket.say(&id, "valid").await["offset"], 1);
}

#[tokio::test]
async fn slow_uploads_of_one_user_leave_room_for_others() {
    let node = start(&Data::new(), &[]);
    let (id, [ada, eve]) = new_group(&node).await;
    let host = node.url("").replace("http://", "");
    let token = &eve.token;
    let head = format!(
        "POST /conversations/{id}/attachments HTTP/1.1\r\nhost: {host}\r\n\
         authorization: Bearer {token}\r\ncontent-type: image/png\r\n\
         content-length: 9\r\nexpect: 100-continue\r\n\r\n"
    );

    let mut running = Vec::new();
    for expected in [100, 100, 100, 100, 429] {
        let mut stream = TcpStream::connect(&host).await.unwrap();
        let mut line = [0; 12];
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.read_exact(&mut line).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&line), format!("HTTP/1.1 {expected}"));
        running.push(stream);
    }

    assert_eq!(status(ada.upload(&node, &id, "audio/mpeg", b"picture")).await, 201);
}

#[tokio::test]
async fn metrics_count_commands_and_label_invented_ones_as_unknown() {
    let node = start(&Data::new(), &[]);
    let (id, [eve]) = new_group(&node).await;
    let mut socket = Socket::of(&node, &eve).await;

    socket.say(&id, "hello").await;
    socket.say("ada.bob", "hello").await;
    socket.call("invented", &id, json!({})).await;

    let metrics = metrics(&node).await;
    for (route, class) in [("publish", "2xx"), ("publish", "4xx"), ("unknown", "4xx")] {
        let line = format!("chat_responses_total{{route=\"{route}\",class=\"{class}\"}} 1\n");
        assert!(metrics.contains(&line), "{metrics}");
    }
}
