//! Tests single sign-on to the systems that have accounts, and the links from each page to its
//! source code and back to the arcade.

use reqwest::{RequestBuilder, Response};
use serde_json::{Value, json};
use testing::{client, is_long, ok, status};

use crate::support::{Arcade, PASSWORD, SYSTEMS};

const WITH_ACCOUNTS: [&str; 5] = ["notify", "chat", "feed", "video", "files"];

async fn ticket(arcade: &Arcade, system: &str) -> Value {
    let request = arcade.http.post(arcade.program.url(&format!("/systems/{system}/ticket")));
    ok(request.bearer_auth(arcade.secret("operator"))).await["ticket"].take()
}

fn sign_in(arcade: &Arcade, system: &str, proof: &Value) -> RequestBuilder {
    arcade.request(system, "POST /account/session").json(proof)
}

fn session_cookie(response: &Response) -> String {
    let cookie = response.headers()["set-cookie"].to_str().unwrap();
    cookie.split(';').next().unwrap().to_owned()
}

#[tokio::test]
async fn a_sign_in_ticket_opens_one_revocable_session_in_one_system() {
    let arcade = Arcade::start(&[]).await;

    for system in SYSTEMS {
        let ticket = ticket(&arcade, system).await;
        assert_eq!(ticket.is_string(), WITH_ACCOUNTS.contains(system), "{system}");
        let Some(text) = ticket.as_str() else { continue };
        let proof = json!({ "ticket": ticket });

        // The ticket does not work as a token or as a sign-in link's code, and no other system
        // accepts it.
        assert_eq!(status(arcade.request(system, "GET /account").bearer_auth(text)).await, 401);
        assert_eq!(status(sign_in(&arcade, system, &json!({ "code": ticket }))).await, 401);
        for other in WITH_ACCOUNTS.iter().filter(|other| *other != system) {
            assert_eq!(status(sign_in(&arcade, other, &proof)).await, 401, "{system} in {other}");
        }

        let response = sign_in(&arcade, system, &proof).send().await.unwrap();
        let cookie = session_cookie(&response);
        let account = || ok(arcade.request(system, "GET /account").header("cookie", &cookie));
        assert_eq!(account().await["name"], "ada");
        assert_eq!(status(sign_in(&arcade, system, &proof)).await, 401, "{system} twice");

        // Revoking the account's tokens ends the session, and also invalidates unused tickets.
        let unused = json!({ "ticket": self::ticket(&arcade, system).await });
        let revoke = arcade.request(system, "DELETE /account/tokens");
        ok(revoke.basic_auth("ada", Some(PASSWORD))).await;
        assert_eq!(account().await, Value::Null);
        assert_eq!(status(sign_in(&arcade, system, &unused)).await, 401);
    }

    // Only the token `tickets-chat` may request tickets from `chat`. Another system's ticket token,
    // the registration token, a user's token, and an empty token are all rejected.
    let others =
        [arcade.secret("tickets-feed"), arcade.secret("register-chat"), arcade.token("chat").await];
    for token in others.iter().map(String::as_str).chain([""]) {
        let request = arcade.request("chat", "POST /account/tickets").bearer_auth(token);
        assert_eq!(status(request.json(&json!({ "name": "ada" }))).await, 401);
    }

    if is_long() {
        let proof = json!({ "ticket": ticket(&arcade, "chat").await });
        tokio::time::sleep(std::time::Duration::from_secs(31)).await;
        assert_eq!(status(sign_in(&arcade, "chat", &proof)).await, 401);
    } else {
        testing::skip("the expiry of a ticket needs VOUSSOIR_LONG=1");
    }
}

#[tokio::test]
async fn page_headers_link_to_source_files_that_use_the_named_types() {
    let arcade = Arcade::start(&[]).await;
    let pages = SYSTEMS.iter().map(|system| (*system, arcade.request(system, "GET /")));

    for (system, request) in pages.chain([("gateway", arcade.http.get(arcade.console("/")))]) {
        let page = request.send().await.unwrap().text().await.unwrap();
        let primitives: Vec<_> = page.split("<a class=\"primitive\" href=\"").skip(1).collect();
        assert!(!primitives.is_empty(), "{system} names no primitive");

        for primitive in primitives {
            let (link, rest) = primitive.split_once("\">").unwrap();
            let (name, rest) = rest.split_once(" <small>").unwrap();
            let (file, _) = rest.split_once("</small>").unwrap();
            assert!(file.starts_with(&format!("{system}/")), "{file}");

            let code = arcade.http.get(link).send().await.unwrap().text().await.unwrap();
            assert!(code.contains(name), "{link} does not use {name}: {code:.200}");
        }
    }
}

#[tokio::test]
async fn each_page_recovers_from_a_failure_of_each_of_its_first_requests() {
    let arcade = Arcade::start(&[]).await;
    let [token, key] = ["operator", "api-key"].map(|name| arcade.secret(name));
    client("arcade-recovery.mjs", &[&arcade.program.url("/"), &token, &arcade.console("/"), &key]);
    if !is_long() {
        testing::skip("all pages but three need VOUSSOIR_LONG=1");
    }
}

/// With `SCREENSHOTS=DIRECTORY`, this test saves a screenshot of each page.
#[tokio::test]
async fn a_user_signs_in_once_and_uses_each_system_on_a_desktop_and_on_a_phone() {
    let arcade = Arcade::start(&[]).await;
    client("arcade-tour.mjs", &[&arcade.program.url("/"), &arcade.secret("operator")]);
    if !testing::is_long() {
        testing::skip("the contrast of the pages needs VOUSSOIR_LONG=1");
    }

    let log = arcade.read("log");
    assert!(!log.contains("WARN") && !log.contains("ERROR"), "{log}");
}
