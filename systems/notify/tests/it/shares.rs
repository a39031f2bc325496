//! Tests that a backlog in one queue, or from one sender, does not lock out other queues or
//! senders.

use serde_json::json;
use testing::{Data, eventually, status};

use crate::receiver::{Behavior, Receiver};
use crate::support::System;

#[tokio::test]
async fn a_full_queue_does_not_cause_events_for_another_queue_to_be_refused() {
    let receiver = Receiver::start(Behavior::Hangs).await;
    let system =
        System::start_one(Data::new(), &receiver.provider("sms", ""), &["--max-queued", "1"]).await;

    let ship = || status(system.request("POST /events").json(&system.shipped(7)));
    eventually("the queue is full", async || ship().await == 503).await;
    system.send("sms", 5, 0..1).await;
}

#[tokio::test]
async fn a_sender_that_used_up_its_queue_share_is_refused_while_new_senders_are_accepted() {
    let receiver = Receiver::start(Behavior::Hangs).await;
    let options = ["--max-queued", "16"];
    let system = System::start(&receiver.provider("sms", ""), &options).await;
    let users = system.add_users(3).await;
    let code = async |token: &str, number: usize, priority: u8| {
        let user = &users[number % users.len()];
        let event =
            json!({ "type": "code", "user": user, "priority": priority, "data": { "code": 7 } });
        status(system.anonymous("POST /events").bearer_auth(token).json(&event)).await
    };

    let mut tokens = Vec::new();
    for (name, share) in [("shop", 8), ("news", 4), ("chat", 2)] {
        let token = system.add_account(name, "service").await;
        for number in 0..share {
            assert_eq!(code(&token, number, 3).await, 202, "{name}");
        }
        tokens.push(token);

        let expected = tokens.len() * system.nodes.len();
        let has_counted = async || system.metric("notify_shares_used_up").await == expected;
        eventually("all nodes have counted", has_counted).await;
        for token in &tokens {
            assert_eq!([code(token, 0, 3).await, code(token, 0, 5).await], [429, 202]);
        }
    }

    receiver.log().behavior = Behavior::Works;
    eventually("the share is free again", async || code(&tokens[0], 0, 3).await == 202).await;
}
