//! Who is shown as online.

use std::time::Duration;

use serde_json::json;
use testing::{Data, Program, is_long, ok, status};
use tokio::time::{sleep, timeout};

use crate::socket::Socket;
use crate::support::{User, new_group, random, start, start_cluster};

/// Waits until a node shows exactly these users as online, not counting the observer.
async fn expect_online(node: &Program, observer: &User, id: &str, names: &[&str]) {
    let socket = tokio::sync::Mutex::new(Socket::of(node, observer).await);
    let is_right = async || {
        let reply = socket.lock().await.call("presence", id, json!({})).await;
        let online = reply["presence"].as_object().unwrap().keys();
        online.filter(|name| **name != observer.name).eq(names)
    };
    // Nodes exchange complete lists of online users every 20 s. Wait less than that, or the next
    // list would hide the fact that a change was never sent.
    let waited = timeout(Duration::from_secs(15), async {
        while !is_right().await {
            sleep(Duration::from_millis(250)).await;
        }
    });
    waited.await.unwrap_or_else(|_| panic!("the node does not show {names:?} as online"));
}

#[tokio::test]
async fn a_user_is_online_until_their_last_socket_closes() {
    let data = Data::new();
    let node = start(&data, &[]);
    let (id, [ada, bob]) = new_group(&node).await;
    let mut phone = Socket::of(&node, &bob).await;
    let tablet = Socket::of(&node, &bob).await;
    phone.say(&id, "hello").await;

    // If Redis is available, observe from a second node. That node starts after Bob has connected,
    // so it has to ask the first node who is online.
    let has_redis = data.options().iter().any(|option| option == "--redis");
    let second = has_redis.then(|| start(&data, &[]));
    let observed = second.as_ref().unwrap_or(&node);
    expect_online(observed, &ada, &id, &["p1"]).await;

    for (mut device, online) in [(phone, &["p1"][..]), (tablet, &[])] {
        device.send("leave").await;
        device.closed().await;
        expect_online(observed, &ada, &id, online).await;
    }
}

/// Sockets open and break in bursts on all nodes, and nodes restart. Afterward, each node must show
/// exactly the users who still have an open socket.
#[tokio::test]
async fn all_nodes_agree_on_presence_after_random_changes() {
    let mut random = random();
    let data = Data::new();
    let mut nodes = start_cluster(&data);
    let (id, [observer, users @ ..]) = new_group::<4>(&nodes[0]).await;
    for user in &users {
        Socket::of(&nodes[0], user).await.say(&id, "hello").await;
    }

    let mut sockets: Vec<(usize, &str, Socket)> = Vec::new();
    for round in 1..=if is_long() { 100 } else { 8 } {
        for _ in 0..random.usize(1..6) {
            if random.usize(..6) < sockets.len() {
                sockets.swap_remove(random.usize(..sockets.len()));
            } else {
                let node = random.usize(..nodes.len());
                let user = &users[random.usize(..users.len())];
                sockets.push((node, &user.name, Socket::of(&nodes[node], user).await));
            }
        }

        if round % 4 == 0 {
            let restarted = random.usize(..nodes.len());
            nodes.remove(restarted).stop();
            nodes.insert(restarted, start(&data, &[]));
            sockets.retain(|(node, ..)| *node != restarted);
        }
        // Make a call on each socket to keep it alive, because our client only answers pings while
        // it reads.
        for (.., socket) in &mut sockets {
            socket.call("history", &id, json!({})).await;
        }

        let mut online: Vec<_> = sockets.iter().map(|(_, name, _)| *name).collect();
        online.sort_unstable();
        online.dedup();
        for node in &nodes {
            expect_online(node, &observer, &id, &online).await;
        }
    }
}

#[tokio::test]
async fn a_member_is_not_shown_as_online_until_they_write_in_the_conversation() {
    let node = start(&Data::new(), &[]);
    let (group, [eve, bob]) = new_group(&node).await;
    ok(eve.request(&node, "POST /conversations").json(&json!({ "members": ["p1"] }))).await;
    let mut eve = Socket::of(&node, &eve).await;
    let mut bob = Socket::of(&node, &bob).await;

    for id in [&group, "p0.p1"] {
        eve.say(id, "Are you there?").await;
        bob.mark_read(id, 1).await;
        assert!(eve.call("presence", id, json!({})).await["presence"]["p1"].is_null());
        assert_eq!(eve.call("presence_stats", id, json!({})).await["num_users"], 1);
        bob.say(id, "Yes.").await;
        assert_eq!(eve.call("presence", id, json!({})).await["presence"]["p1"]["user"], "p1");
    }
}

#[tokio::test]
async fn a_blocked_user_does_not_see_the_blocker_online() {
    let node = start(&Data::new(), &[]);
    let (id, [eve, bob]) = new_group(&node).await;
    let mut socket = Socket::of(&node, &bob).await;
    socket.say(&id, "hello").await;

    for (method, online) in [("PUT", &[][..]), ("DELETE", &["p1"])] {
        assert_eq!(status(bob.request(&node, &format!("{method} /blocks/p0"))).await, 204);
        expect_online(&node, &eve, &id, online).await;
    }
}
