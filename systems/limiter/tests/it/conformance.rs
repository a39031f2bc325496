//! Describes the limiter's routes, commands, and probe to the conformance suite, and runs the
//! suite.

use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::json;
use testing::conformance::{
    self, Client, Dependency, Description, Request, Result, Role, Route, System,
};
use testing::ensure;

use crate::node::PROGRAM;

/// An example of each command. `QUIT` and `MULTI` are left out, because the server closes the
/// connection after them.
const COMMANDS: [&str; 9] = [
    "CL.THROTTLE {unique}{text} 4 5 86400",
    "CL.THROTTLE popular 4 5 60",
    "DEL {unique}{text}",
    "PING {text}",
    "ECHO {text}",
    "HELLO 2",
    "INFO",
    "CLIENT SETNAME {text}",
    "SELECT 0",
];

#[test]
fn passes_the_suite() {
    // Detect Redis faults by the fallback counter instead of the `redis_available` gauge. A lost
    // connection that is replaced immediately does not count as an outage, so the gauge would not
    // change.
    conformance::check(&Limiter { redis_metric: "redis_fallback_decisions_total" });
}

#[test]
fn works_with_tls_and_refuses_a_wrong_certificate() {
    conformance::check_tls(&Limiter { redis_metric: "redis_available" });
}

struct Limiter {
    redis_metric: &'static str,
}

impl System for Limiter {
    /// Describes the service. Redis is its only dependency, because nodes do not talk to each
    /// other.
    fn describe(&self) -> Description {
        Description::new(PROGRAM, env!("CARGO_MANIFEST_DIR"), 7300)
            .port("--resp", 7310)
            // Trust all loopback addresses, or the limiter would simply reject the clients with
            // which the suite simulates attacks. Use a long Redis timeout, so that a busy machine
            // does not look like an outage.
            .options(&["--trust", "127.0.0.0/8", "--redis-timeout", "5s"])
            .depends_on(Dependency::Redis, self.redis_metric)
            .routes(conformance::monitoring_routes())
            .routes([
                Route::public("GET /"),
                Route::public("GET /resp"),
                Route::public("GET /rules"),
                Route::public(Request::new("POST /lanes").json(&json!(vec![0; 500]))),
                Route::public(question("GET", "/api/{text}").header("x-user", "{unique}{text}"))
                    .unlimited(),
            ])
            .routes(COMMANDS.map(command).map(Route::public))
    }

    /// Does nothing, because the service has no accounts. It grants access by network instead.
    async fn sign_up(&self, _: &mut Client, _: Role) -> Result {
        Ok(())
    }

    /// Sends an HTTP rate limit check, as a proxy would. Then uses up a limit on one node, and
    /// verifies that the next node denies the same key.
    async fn probe(&self, client: &Client) -> Result {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        client.ok(question("POST", "/orders")).await?;

        let key = NEXT.fetch_add(1, Ordering::Relaxed);
        let mut client = client.clone();
        client.set("key", &key.to_string());

        let throttle = command("CL.THROTTLE probe:{key} 0 1 3600");
        let first = client.ok(throttle.clone()).await?;
        ensure!(first.text().starts_with("0\n"), "a new key is denied: {first}");
        let second = client.on_next_node().ok(throttle).await?;
        ensure!(second.text().starts_with("1\n"), "a limit of 1 allows two requests: {second}");

        let removed = client.ok(command("DEL probe:{key}")).await?;
        ensure!(removed.text() == "1", "`DEL` does not find the key: {removed}");
        Ok(())
    }

    async fn routes(&self, client: &Client) -> Result<Vec<String>> {
        let mut routes = conformance::reported_routes(client).await?;
        let names = COMMANDS.iter().filter_map(|example| example.split(' ').next());
        routes.extend(names.map(|name| format!("RESP {name}")));
        Ok(routes)
    }
}

fn question(method: &str, path: &str) -> Request {
    Request::new("GET /check").header("x-forwarded-method", method).header("x-forwarded-uri", path)
}

fn command(line: &str) -> Request {
    Request::resp(&[line]).port("--resp")
}
