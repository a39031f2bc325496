//! Tests that no message is lost when a provider reports a failure in a later callback.

use base64::prelude::{BASE64_STANDARD, Engine};
use hmac::{Hmac, KeyInit, Mac};
use serde_json::json;
use sha2::Sha256;
use testing::status;

use crate::receiver::{Behavior, Receiver};
use crate::support::{PATIENT, SECRET, System};

/// Sends a signed callback that reports `state` for the first message that a provider has accepted.
/// Returns the HTTP status.
async fn report(system: &System, provider: &Receiver, state: &str) -> u16 {
    let message = provider.log().messages[0].clone();
    let body = json!({ "id": message["id"], "state": state }).to_string();
    let time = common::time::now() / 1000;

    let key = BASE64_STANDARD.decode(&SECRET["whsec_".len()..]).unwrap();
    let mac =
        Hmac::<Sha256>::new_from_slice(&key).unwrap().chain_update(format!("7.{time}.{body}"));
    let signature = format!("v1,{}", BASE64_STANDARD.encode(mac.finalize().into_bytes()));

    let name = provider.name(message["channel"].as_str().unwrap());
    let request = system.anonymous(&format!("POST /callbacks/{name}")).header("webhook-id", 7);
    status(
        request.header("webhook-timestamp", time).header("webhook-signature", signature).body(body),
    )
    .await
}

#[tokio::test]
async fn a_failure_callback_neither_cancels_a_retry_nor_undoes_another_providers_success() {
    let first = Receiver::start(Behavior::LosesAnswer).await;
    let second = Receiver::start(Behavior::Status(500)).await;
    let providers = first.provider("sms", "") + &second.provider("sms", "");
    let system = System::start(&format!("{PATIENT}{providers}"), &[]).await;
    system.send("sms", 3, 0..1).await;
    first.wait_for(1).await;
    assert_eq!(report(&system, &first, "failed").await, 409);

    second.log().behavior = Behavior::Works;
    system.settle().await;
    assert_eq!(report(&system, &first, "failed").await, 200);
    system.wait_for(1, "sent").await;

    assert_eq!(report(&system, &second, "failed").await, 200);
    system.wait_for(1, "failed").await;
}

#[tokio::test]
async fn a_digest_that_bounces_after_sending_falls_back_to_a_single_inbox_message() {
    let receiver = Receiver::start(Behavior::Works).await;
    let options = ["--digest-after", "1ms", "--push-per-hour", "0"];
    let system = System::start(&receiver.for_all_channels(), &options).await;
    system.send("push", 3, 0..1).await;
    system.wait_for(1, "sent").await;

    for state in ["failed", "bounced"] {
        assert_eq!(report(&system, &receiver, state).await, 200);
    }
    system.settle().await;
    let inbox = system.inbox("all").await;
    assert_eq!(inbox.iter().map(|it| &it["message"]).collect::<Vec<_>>(), ["* <0>\n"]);
}
