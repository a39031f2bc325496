//! The gateway caches the tokens that it has accepted. These tests check that the cache does not
//! let a token through that a fresh verification would reject.

use jsonwebtoken::get_current_timestamp;
use serde_json::json;
use tempfile::NamedTempFile;

use crate::auth::{Issuer, write_keys};
use crate::reload::{Configured, config};
use crate::support::{Upstream, ask};

const SECRET: u8 = 1;
const OTHER_SECRET: u8 = 2;
const RULES: &str = "issuer = 'https://login.test'\naudience = 'api'";

/// A gateway whose only route needs a token.
struct Site {
    configured: Configured,
    keys: NamedTempFile,
    server: Upstream,
}

impl Site {
    async fn start() -> Self {
        let server = Upstream::named("a").await;
        let configured = Configured::start(&config("", &[&server])).await;
        let site = Self { configured, keys: NamedTempFile::new().unwrap(), server };
        site.reload(SECRET, RULES);
        site
    }

    fn reload(&self, secret: u8, rules: &str) {
        write_keys(self.keys.path(), &[Issuer::with_secret(secret)]);
        let options = format!(
            "limit.enabled = false\n[auth]\njwks = '{}'\n{rules}\n[[route]]\nauth = true",
            self.keys.path().display()
        );
        self.configured.reload(&config(&options, &[&self.server]));
    }

    /// Sends the token twice, and returns both statuses. If the first request is accepted, the
    /// second finds the token in the cache.
    async fn send_twice(&self, token: &str) -> [u16; 2] {
        let value = format!("Bearer {token}");
        let headers = [("authorization", value.as_str())];
        let send = || ask(&self.configured.gateway, "GET /", &headers);
        [send().await.status.as_u16(), send().await.status.as_u16()]
    }
}

#[tokio::test]
async fn a_token_with_a_wrong_signature_is_rejected_even_if_the_same_claims_are_cached() {
    let site = Site::start().await;
    let claims = json!({ "exp": 1_u64 << 32 });

    for (secret, status) in [(SECRET, 200), (OTHER_SECRET, 401), (SECRET, 200)] {
        let token = Issuer::with_secret(secret).token(&claims);
        assert_eq!(site.send_twice(&token).await, [status; 2]);
    }
}

#[tokio::test]
async fn a_token_that_is_not_valid_yet_is_refused_each_time() {
    let site = Site::start().await;
    let claims = json!({ "nbf": 1_u64 << 32, "exp": 1_u64 << 33 });

    assert_eq!(site.send_twice(&Issuer::with_secret(SECRET).token(&claims)).await, [401; 2]);
}

#[tokio::test]
async fn a_cached_token_is_rejected_once_it_expires() {
    const LEEWAY: u64 = 60;
    let site = Site::start().await;

    // Start with a token that has less than a second left. On a busy machine, it may expire before
    // both requests are sent, so try again with more time.
    for seconds_left in 0..10 {
        let last_second = get_current_timestamp() + seconds_left;
        let token = Issuer::with_secret(SECRET).token(&json!({ "exp": last_second - LEEWAY }));
        if site.send_twice(&token).await == [200; 2] {
            testing::until("it expires", || async { get_current_timestamp() > last_second }).await;
            assert_eq!(site.send_twice(&token).await, [401; 2]);
            return;
        }
    }
    panic!("no token was accepted");
}

#[tokio::test]
async fn a_cached_token_is_rejected_after_a_reload_changes_key_issuer_or_audience() {
    let site = Site::start().await;
    let token = Issuer::with_secret(SECRET).token(&json!({}));

    for (secret, rules) in [
        (OTHER_SECRET, RULES),
        (SECRET, "issuer = 'https://other.test'\naudience = 'api'"),
        (SECRET, "issuer = 'https://login.test'\naudience = ['other']"),
        (SECRET, "issuer = 'https://login.test'"),
    ] {
        site.reload(SECRET, RULES);
        assert_eq!(site.send_twice(&token).await, [200; 2]);

        site.reload(secret, rules);
        assert_eq!(site.send_twice(&token).await, [401; 2], "{rules}");
    }
}
