//! Describes the chat to the conformance suite: its HTTP routes, its WebSocket commands, and a
//! probe that checks whether the chat works.

use serde_json::{Value, json};
use testing::conformance::{
    self, Client, Dependency, Description, Request, Result, Role, Route, System, accounts,
};
use testing::{ensure, is_long};

use crate::support::CHAT;

const SOCKET: &str = "/connection/websocket";

/// The number of bytes by which one user may grow the database while the conformance suite floods a
/// route. That is enough for the messages that the rate limits allow, including their indexes, or
/// for 2,000 invitations.
const ROWS: u64 = 5_000_000;

#[test]
fn passes_the_suite() {
    conformance::check(&Chat);
}

#[test]
fn works_with_tls_and_refuses_a_wrong_certificate() {
    conformance::check_tls(&Chat);
}

struct Chat;

impl System for Chat {
    fn describe(&self) -> Description {
        let mut description = Description::new(CHAT, env!("CARGO_MANIFEST_DIR"), 7800)
            .env(accounts::ENV.0, accounts::ENV.1)
            // Turn off the demo, which has a route that cuts everybody's connections.
            .options(&["--no-demo", "--add-account", "ada", "--role", "operator"])
            .options(&["--quota", "2MB"])
            .caches(32 << 20)
            .routes(conformance::monitoring_routes())
            .routes(accounts::routes())
            .routes(http_routes())
            .routes(socket_routes());

        if is_long() {
            // Enable push notifications, so that each message also enqueues jobs. Nothing listens
            // at this address, so the notifications fail, which must not affect the chat's clients.
            description = description.options(&[
                "--notify",
                "http://127.0.0.1:1",
                "--notify-token",
                "unused",
            ]);
        }
        if cfg!(all(feature = "postgres", feature = "redis", feature = "s3")) {
            description = description
                .depends_on(Dependency::Postgres, "db_up")
                .depends_on(Dependency::Redis, "broadcast_up")
                .depends_on(Dependency::Peer, "db_nodes");
            // The S3 server is slow to start, so use it only with `VOUSSOIR_LONG`. Otherwise, the
            // nodes share a directory next to their data directories.
            description = if is_long() {
                description.depends_on(Dependency::S3, "objects_up")
            } else {
                description.options(&["--objects", "../objects"])
            };
        } else {
            testing::skip("the scenes with a cluster need --all-features");
        }
        description
    }

    /// Signs up, and creates a group with Ada, who never connects. Also uploads a video or writes
    /// some messages if the route under test needs them.
    async fn sign_up(&self, client: &mut Client, role: Role) -> Result {
        accounts::sign_up(client, role).await?;
        let group = json!({ "title": "Group", "members": ["ada"] });
        let group = client.ok(Request::new("POST /conversations").json(&group)).await?;
        client.set("id", &group.field("/id")?);

        // Set a placeholder id, because the suite's rate limit check puts `{attachment}` into URLs
        // even when `needs("attachment")` is false.
        client.set("attachment", &"0".repeat(32));
        if client.needs("attachment") {
            client.set("secret", "what-only-members-may-see");
            let picture = client.ok(upload().body("{secret}{text:500000}")).await?;
            client.set("attachment", &picture.field("/id")?);
        }
        if client.needs("with_history") {
            client.set("with_history", &group.field("/id")?);
            let messages: Vec<_> =
                (0..16).map(|n| publish(&format!("{n}"), "{text:4000}")).collect();
            client.ok(socket("sign-up", &messages)).await?;
        }
        Ok(())
    }

    /// Sends a message, and receives it on another node. With `VOUSSOIR_LONG`, also uploads an
    /// attachment and downloads it from that node.
    async fn probe(&self, client: &Client) -> Result {
        let message = publish("{unique}", "hello");
        let offset = client.ok(socket("publish", &[message])).await?.field("/publish/offset")?;

        // The suite reads one frame for each line that it sends. Add a `send` command, which gets
        // no reply, so that the suite reads one more frame: the delivered message.
        let reader = client.on_next_node();
        let before = offset.parse::<u64>()? - 1;
        let position = json!({ "channel": "chat:{id}", "recover": true, "offset": before });
        let lines = [json!({ "id": 1, "subscribe": position }), json!({ "send": {} })];
        let frame = reader.ok(socket("receive", &lines)).await?.text();
        ensure!(frame.contains(&format!("\"offset\":{offset}")), "the reader got {frame}");

        if is_long() {
            let mut reader = reader;
            reader.set("new", &client.ok(upload().body("picture")).await?.field("/id")?);
            let picture = reader.ok("GET /conversations/{id}/attachments/{new}").await?;
            ensure!(picture.body == b"picture", "the download gives {picture}");
            reader.ok("DELETE /attachments/{new}").await?;
        }
        Ok(())
    }

    async fn revoke(&self, client: Client) -> Result<Vec<Client>> {
        accounts::revoke(client).await
    }
}

fn http_routes() -> Vec<Route> {
    let group = json!({ "title": "{text}", "members": ["ada"] });
    let member = |line| Route::owner(line).path("/conversations/{id}/members/{name}");
    let block = |line| Route::user(line).path("/blocks/{name}");
    vec![
        Route::public("GET /"),
        Route::user("GET /conversations"),
        Route::user(Request::new("POST /conversations").json(&group)).quota(ROWS),
        Route::owner("GET /conversations/{id}/members"),
        member("PUT /conversations/{id}/members/ada"),
        member("DELETE /conversations/{id}/members/ada"),
        Route::owner(upload().body("{text}")).quota(ROWS),
        Route::owner("GET /conversations/{id}/attachments/{attachment}"),
        Route::user("GET /attachments"),
        Route::owner("DELETE /attachments/{attachment}"),
        Route::user("GET /blocks"),
        block("PUT /blocks/ada"),
        block("DELETE /blocks/ada"),
        Route::user("GET /departures"),
        Route::user("DELETE /departures/{id}"),
        Route::operator("GET /dead-letters"),
        Route::operator("DELETE /dead-letters"),
        Route::operator("POST /dead-letters/replay"),
        Route::operator("DELETE /dead-letters/{id}").status(404),
        Route::operator("POST /dead-letters/{id}/replay").status(404),
    ]
}

fn socket_routes() -> Vec<Route> {
    let command = |method: &str, parameters| {
        Route::owner(socket(method, &[json!({ "id": 1, method: parameters })]))
    };
    let read = json!({ "method": "read", "data": { "channel": "chat:{id}", "offset": 0 } });
    vec![
        Route::owner(socket("publish", &[publish("{unique}", "{text}")])).quota(ROWS),
        command("subscribe", json!({ "channel": "chat:{with_history}", "recover": true })),
        command("history", json!({ "channel": "chat:{with_history}", "limit": 100 })),
        command("presence", json!({ "channel": "chat:{id}" })),
        command("rpc", read),
    ]
}

fn upload() -> Request {
    Request::new("POST /conversations/{id}/attachments").header("content-type", "audio/mpeg")
}

fn publish(client_id: &str, text: &str) -> Value {
    let data = json!({ "client_id": client_id, "text": text });
    json!({ "id": 1, "publish": { "channel": "chat:{id}", "data": data } })
}

/// Builds a request that connects and then sends `lines`. `name` goes into the query string, which
/// the server ignores, to identify the request in the suite's reports.
fn socket(name: &str, lines: &[Value]) -> Request {
    let connect = json!({ "id": 1, "connect": { "token": "{token}" } });
    let lines: Vec<_> = [&connect].into_iter().chain(lines).map(Value::to_string).collect();
    let lines: Vec<_> = lines.iter().map(String::as_str).collect();
    Request::websocket(&format!("{SOCKET}?{name}"), &lines).refused_with("\"error\":")
}
