//! The shortener's routes and its probe, for the conformance suite.

use std::time::Duration;

use serde_json::json;
use testing::conformance::{
    self, Client, Dependency, Description, Request, Result, Role, Route, System,
};
use testing::ensure;

use crate::PROGRAM;

/// The API key of the team, which is the only operator. All other users are anonymous.
const KEY: &str = "the-key-of-the-team";

#[test]
fn passes_the_suite() {
    conformance::check(&Shortener);
}

#[test]
fn works_with_tls_and_refuses_a_wrong_certificate() {
    conformance::check_tls(&Shortener);
}

struct Shortener;

impl System for Shortener {
    fn describe(&self) -> Description {
        let mut description = Description::new(PROGRAM, env!("CARGO_MANIFEST_DIR"), 7100)
            .options(&["--api-key", KEY])
            // Expect a response within 20 s, since database calls time out after 15 s. If the suite
            // allowed the full 30 s of the server's request timeout, it would not notice an SQL
            // statement that has no timeout.
            .deadline(Duration::from_secs(20))
            .routes(conformance::monitoring_routes())
            .routes(public_routes())
            .routes(team_routes());

        if cfg!(all(feature = "postgres", feature = "redis")) {
            description = description
                .depends_on(Dependency::Postgres, "db_up")
                .depends_on(Dependency::Redis, "redis_available")
                .depends_on(Dependency::Peer, "db_nodes");
        } else {
            testing::skip("the scenes with a cluster need --all-features");
        }
        description
    }

    /// Creates a tagged link and visits it, so that the routes' example requests have data to refer
    /// to. An operator also gets the API key.
    async fn sign_up(&self, client: &mut Client, role: Role) -> Result {
        let mut team = client.clone();
        team.authenticate("x-api-key", KEY);

        let link = json!({ "longUrl": "https://example.com/", "tags": ["{unique}"] });
        let link = team.ok(Request::new("POST /rest/v3/short-urls").json(&link)).await?;
        client.set("code", &link.field("/shortCode")?);
        client.set("tag", &link.field("/tags/0")?);
        client.set("domain", "DEFAULT");
        client.ok("GET /{code}").await?;

        if role == Role::Operator {
            client.authenticate("x-api-key", KEY);
        }
        Ok(())
    }

    /// Creates a link, follows it on another node, and reads its statistics.
    async fn probe(&self, client: &Client) -> Result {
        let target = "https://example.com/probe";
        // Send an idempotency key, so that the probe also depends on Redis.
        let shorten = Request::new("POST /shorten").header("idempotency-key", "{unique}");
        let created = client.ok(shorten.json(&json!({ "url": target }))).await?;

        let mut visitor = client.on_next_node();
        visitor.set("new", &created.field("/code")?);
        let redirect = visitor.ok("GET /{new}").await?;
        ensure!(redirect.header("location") == Some(target), "the new link gives {redirect}");

        visitor.ok("GET /{new}.json").await?.field("/clicks/total")?;
        Ok(())
    }

    /// Simulates a revoked API key by sending a key that the nodes do not know. The real key is a
    /// command-line option, so it cannot be revoked at run time.
    async fn revoke(&self, mut client: Client) -> Result<Vec<Client>> {
        client.authenticate("x-api-key", "the-former-key");
        Ok(vec![client])
    }
}

fn public_routes() -> Vec<Route> {
    let link = json!({ "url": "https://example.com/{text}" });
    let shorten = Request::new("POST /shorten").header("idempotency-key", "{unique}{text}");
    let visit = |line| Route::public(line).path("/{*code}");
    vec![
        Route::public("GET /"),
        Route::public("GET /team"),
        Route::public("GET /robots.txt"),
        Route::public(shorten.json(&link)),
        visit("GET /{code}"),
        visit("GET /{code}+"),
        visit("GET /{code}.json"),
        visit("GET /{code}.svg"),
        visit("GET /{unique}").status(404),
        Route::public("GET /rest/health"),
        Route::public("GET /rest/v3/health"),
        Route::public("GET /rest").status(404),
        Route::public("GET /rest/").status(404),
        Route::public("POST /rest/{text}").path("/rest/{*path}").status(404),
    ]
}

/// Returns the routes of Shlink's API.
fn team_routes() -> Vec<Route> {
    let target = "https://example.com/{text}";
    let link = json!({ "longUrl": target, "title": "{text}", "tags": ["{text}"] });
    let condition = json!({ "type": "query-param", "matchKey": "from", "matchValue": "{text}" });
    let rules = json!({ "redirectRules": [{ "longUrl": target, "conditions": [condition] }] });
    let renaming = json!({ "oldName": "{tag}", "newName": "{unique}{text}" });
    let redirects = json!({ "domain": "sho.rt", "baseUrlRedirect": target });

    let requests = [
        Request::new("GET /rest/v3/short-urls?searchTerm={text}"),
        Request::new("GET /rest/v3/short-urls?itemsPerPage=5000"),
        Request::new("GET /rest/v3/short-urls/{code}"),
        Request::new("PATCH /rest/v3/short-urls/{code}").json(&link),
        Request::new("DELETE /rest/v3/short-urls/{code}"),
        Request::new("GET /rest/v3/short-urls/{code}/redirect-rules"),
        Request::new("POST /rest/v3/short-urls/{code}/redirect-rules").json(&rules),
        Request::new("GET /rest/v3/short-urls/{code}/visits"),
        Request::new("DELETE /rest/v3/short-urls/{code}/visits"),
        Request::new("GET /rest/v3/visits"),
        Request::new("GET /rest/v3/visits/orphan"),
        Request::new("DELETE /rest/v3/visits/orphan"),
        Request::new("GET /rest/v3/visits/non-orphan"),
        Request::new("GET /rest/v3/tags"),
        Request::new("PUT /rest/v3/tags").json(&renaming),
        Request::new("DELETE /rest/v3/tags?tags%5B%5D={tag}"),
        Request::new("GET /rest/v3/tags/stats"),
        Request::new("GET /rest/v3/tags/{tag}/visits"),
        Request::new("GET /rest/v3/domains"),
        Request::new("PATCH /rest/v3/domains/redirects").json(&redirects),
        Request::new("GET /rest/v3/domains/{domain}/visits"),
    ];

    let mut routes = Vec::from(requests.map(Route::operator));
    routes.push(Route::operator("GET /rest/v3/mercure-info").status(501));
    // The team's API key has no storage quota. So let the suite's simulated attack store as many
    // bytes as the rate limit allows.
    let create = Request::new("POST /rest/v3/short-urls").json(&link);
    routes.push(Route::operator(create).quota(50_000_000));
    routes
}
