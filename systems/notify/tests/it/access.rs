//! Tests that unauthorized users, cross-site requests, and invalid input cannot change anything.

use serde_json::json;
use testing::{answer, eventually, ok, status};

use crate::receiver::{Behavior, Receiver};
use crate::support::System;

#[tokio::test]
async fn routes_enforce_roles_and_reject_cross_site_requests() {
    let system = System::start("", &[]).await;
    let eve = system.add_account("eve", "user").await;
    let shop = system.add_account("shop", "service").await;

    for (line, body, is_for_services) in [
        ("POST /events", system.shipped(7), true),
        ("POST /", json!({ "topic": system.user }), true),
        ("PUT /NAME", json!("hello"), true),
        ("GET /people/NAME", json!(null), true),
        ("PUT /people/NAME/addresses", json!({}), true),
        ("PUT /people/eve/addresses", json!({ "email": "victim@example.com" }), true),
        ("PUT /people/NAME/quiet", json!(null), true),
        (
            "PUT /people/NAME/preferences",
            json!({ "type": "*", "channel": "sms", "mode": "off" }),
            true,
        ),
        ("GET /people/NAME/deliveries", json!(null), false),
        ("GET /NAME/json?poll=1", json!(null), false),
        ("GET /NAME/sse?poll=1", json!(null), false),
        ("GET /templates/code", json!(null), false),
        ("PUT /templates/code", json!({}), false),
        ("GET /providers", json!(null), false),
        ("PUT /providers/sms-1/broken", json!(true), false),
        ("GET /dead-letters", json!(null), false),
        ("DELETE /dead-letters", json!(null), false),
        ("DELETE /dead-letters/7", json!(null), false),
        ("POST /dead-letters/replay", json!(null), false),
        ("POST /dead-letters/7/replay", json!(null), false),
        ("POST /accounts", json!({ "name": "root", "role": "operator" }), false),
    ] {
        let request = || system.anonymous(line).json(&body);
        assert_eq!(answer(request()).await.0, 401, "{line}");
        assert_eq!(answer(request().bearer_auth(&eve)).await.0, 403, "{line}");
        let (status, _) = answer(request().bearer_auth(&shop)).await;
        assert!(if is_for_services { status < 300 } else { status == 403 }, "{line}: {status}");
        if !line.starts_with("GET") {
            let foreign = system.request(line).header("origin", "http://evil.example").json(&body);
            assert_eq!(answer(foreign).await.0, 403, "{line}");
        }
    }

    let to_herself = async || answer(system.anonymous("POST /eve").bearer_auth(&eve)).await.0;
    let statuses = futures_util::future::join_all((0..130).map(|_| to_herself())).await;
    assert!(statuses.contains(&200) && statuses.contains(&429));
}

#[tokio::test]
async fn invalid_input_is_refused_with_a_reason() {
    let system = System::start("", &[]).await;
    let event = |field: &str, value| {
        let mut event = system.shipped(7);
        event[field] = value;
        ("POST /events", event)
    };
    let quiet =
        |zone, to| ("PUT /people/NAME/quiet", json!({ "zone": zone, "from": "22:00", "to": to }));
    for ((line, body), expected) in [
        (event("person", json!("nobody")), "person `nobody`"),
        (event("person", json!("\0")), "no person"),
        (event("type", json!("digest")), "type `digest`"),
        (event("type", json!("\0")), "no type"),
        (event("data", json!({})), "order"),
        (event("data", json!({ "order": null })), "order"),
        (event("data", json!({ "order": 7, "color": 1 })), "data.color"),
        (event("data", json!({ "order": "\0" })), "U+0000"),
        (event("data", json!({ "order": "x".repeat(5000) })), "4096"),
        (event("data", json!({ "order": "x".repeat(66_000) })), "65536"),
        (event("priority", json!(6)), "priority"),
        (event("tags", json!(["a,b"])), "tags"),
        (event("ttl", json!("0s")), "ttl"),
        (("GET /NAME/json?auth=%00", json!(null)), "auth"),
        (event("urgent", json!(true)), "urgent"),
        (("POST /NAME?delay=1h", json!("later")), "delay"),
        (("POST /NAME?e=cy@example.com", json!("forward")), "`e`"),
        (("GET /NAME/json?since=%00", json!(null)), "since"),
        (("PUT /templates/new", json!({ "sms": { "text": "{{" } })), "template"),
        (("PUT /people/NAME/addresses", json!({ "email": "a@b.c\r\nBcc: d@e.f" })), "email"),
        (("PUT /people/NAME/addresses", json!({ "phone": "call me" })), "phone"),
        (quiet("Europe/Atlantis", "07:00"), "Atlantis"),
        (quiet("+01:00", "07:00"), "zone"),
        (quiet("UTC", "22:00"), "`to`"),
    ] {
        let (status, problem) = answer(system.request(line).json(&body)).await;
        assert!(
            status / 100 == 4 && problem["detail"].to_string().contains(expected),
            "{expected}: {problem}"
        );
    }
    assert!(system.list("GET /people/NAME/deliveries").await.is_empty());
}

#[tokio::test]
async fn a_user_can_neither_send_service_events_nor_read_sms_and_mail_content() {
    let receiver = Receiver::start(Behavior::Works).await;
    let system = System::start(&receiver.for_all_channels(), &["--digest-after", "1ms"]).await;
    let as_bob = |line| system.anonymous(line).basic_auth("bob", Some("secret"));

    let event = json!({ "type": "shipped", "person": "bob", "data": { "order": 7 } });
    assert_eq!(status(as_bob("POST /events").json(&event)).await, 403);
    system.ok("POST /events", event).await;

    let deliveries = ok(as_bob("GET /people/bob/deliveries")).await;
    let deliveries = deliveries.as_array().unwrap().iter();
    let readable = deliveries.filter(|it| it["text"] != "" || it["title"] != "");
    assert_eq!(readable.map(|it| &it["channel"]).collect::<Vec<_>>(), ["push", "app"]);

    // Put an SMS with a secret code into a digest. The user can read the digest in the inbox, so
    // the digest must not reveal the code.
    system.prefer("code", "sms", "digest").await;
    system.prefer("digest", "mail", "off").await;
    system
        .ok(
            "POST /events",
            json!({ "type": "code", "user": system.user, "data": { "code": "s3cret" } }),
        )
        .await;
    eventually("the digest arrives", async || !system.inbox("all").await.is_empty()).await;
    assert!(!system.inbox("all").await[0].to_string().contains("s3cret"));
}
