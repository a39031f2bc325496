//! Runs the conformance suite against `suggest`. The suite needs a list of the routes, and a probe
//! that checks whether the system works.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;
use testing::conformance::{
    self, Client, Dependency, Description, Request, Result, Role, Route, System,
};
use testing::ensure;

use crate::{KEY, PROGRAM};

/// How long the probe waits for a phrase to reach another node. This leaves a margin, since a node
/// finds a new phrase within 5 s even after a slow commit.
const PROPAGATION: Duration = Duration::from_secs(15);

#[test]
fn passes_the_suite() {
    conformance::check(&Suggest);
}

#[test]
fn works_with_tls_and_refuses_a_wrong_certificate() {
    conformance::check_tls(&Suggest);
}

struct Suggest;

impl System for Suggest {
    fn describe(&self) -> Description {
        let mut description = Description::new(PROGRAM, env!("CARGO_MANIFEST_DIR"), 7200)
            // With `--min-users 1`, one user's search is enough for a phrase to be suggested. An
            // attacker can then publish phrases alone, and `probe` gets its own phrase back as a
            // suggestion.
            .options(&["--api-key", KEY, "--min-users", "1"])
            // A query can wait 10 s for a connection and then run for 5 s, and the HTTP server
            // times out after 30 s. Use a deadline between 15 s and 30 s, so that a statement
            // without a timeout fails the test before the server's timeout can hide the problem.
            .deadline(Duration::from_secs(20))
            .routes(conformance::monitoring_routes())
            .routes(public_routes())
            .routes(operator_routes());

        if cfg!(feature = "postgres") {
            description = description
                .depends_on(Dependency::Postgres, "db_up")
                .depends_on(Dependency::Peer, "db_nodes");
        } else {
            testing::skip("the scenes with a cluster need --all-features");
        }
        description
    }

    async fn sign_up(&self, client: &mut Client, role: Role) -> Result {
        if role == Role::Operator {
            client.authenticate("authorization", &format!("Bearer {KEY}"));
        }
        Ok(())
    }

    /// Searches for a new phrase, and then requests completions from another node until that node
    /// suggests the phrase.
    async fn probe(&self, client: &Client) -> Result {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        // Split the number with an `x`, because a search with six digits in a row is not stored.
        let phrase = format!("quokka {}x{:03}", number / 1_000, number % 1_000);
        client.ok(Request::new("POST /search").json(&json!({ "q": phrase }))).await?;

        let start = Instant::now();
        let other = client.on_next_node();
        loop {
            let typed = Request::new("POST /complete").json(&json!({ "q": phrase }));
            let answer = other.ok(typed).await?;
            if answer.field("/suggestions/0/text").is_ok_and(|first| first == phrase) {
                return Ok(());
            }

            ensure!(start.elapsed() < PROPAGATION, "`{phrase}` is missing from {answer}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Simulates revocation by switching the client to a wrong API key. The nodes get their key
    /// from `--api-key`, so a revoked key is simply one that they no longer have.
    async fn revoke(&self, mut client: Client) -> Result<Vec<Client>> {
        client.authenticate("authorization", "Bearer the-former-key");
        Ok(vec![client])
    }
}

fn public_routes() -> Vec<Route> {
    let typed = json!({ "q": "sytsem {text}", "recent": ["{text}"] });
    // Limit the text to 90 characters, because a phrase of more than 100 would be accepted but not
    // stored.
    let search = json!({ "q": "{unique_word} {text:90}", "user": "{unique}{text}" });
    let from_address_bar = Request::new("GET /search?q={unique_word}+{text:90}");

    let requests = [
        Request::new("GET /"),
        Request::new("GET /moderation"),
        Request::new("GET /suggest.js"),
        Request::new("GET /opensearch.xml"),
        Request::new("GET /suggest?q={text}"),
        Request::new("GET /suggest?q=sytsem+desing+intreview+qeustions+adn+anwsers"),
        Request::new("POST /complete").json(&typed),
        Request::new("POST /search").json(&search),
        from_address_bar.header("sec-fetch-site", "none"),
    ];
    requests.map(Route::public).into()
}

fn operator_routes() -> Vec<Route> {
    let commands = ["/phrases", "/block", "/unblock", "/erase", "/erase?user", "/rebuild"];
    let command = |path| Request::new(&format!("POST {path}")).body("{unique}{text}");
    commands.map(command).map(Route::operator).into()
}
