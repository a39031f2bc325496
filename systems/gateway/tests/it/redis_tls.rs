//! Runs the gateway against a Redis server that requires TLS.

use testing::conformance::{
    self, Client, Dependency, Description, Request, Result, Role, Route, System,
};

#[test]
fn works_with_tls_and_refuses_a_wrong_certificate() {
    conformance::check_tls(&Demo);
}

struct Demo;

impl System for Demo {
    fn describe(&self) -> Description {
        Description::new(env!("CARGO_BIN_EXE_gateway"), env!("CARGO_MANIFEST_DIR"), 8080)
            .port("--console", 9090)
            .options(&["--traffic", "off"])
            .depends_on(Dependency::Redis, "redis_available")
            .routes([Route::public(Request::new("GET /metrics").port("--console"))])
    }

    async fn sign_up(&self, _: &mut Client, _: Role) -> Result {
        Ok(())
    }

    async fn probe(&self, client: &Client) -> Result {
        client.ok("GET /hello").await.map(drop)
    }
}
