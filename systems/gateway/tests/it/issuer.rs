//! Tests tokens from identity providers such as Keycloak, which a local mock server imitates.

use std::sync::Arc;

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rsa::{KeyPair, KeySize};
use http::{Response, StatusCode};
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::reload::{Configured, config};
use crate::support::{Answer, KEY, Upstream, ask, full, status};

/// A mock identity provider, and a gateway that is configured with only the provider's URL.
struct Site {
    issuer: String,
    key: EncodingKey,
    /// The key set, or `None` while the provider is down.
    published: Arc<Mutex<Option<Value>>>,
    provider: Upstream,
    configured: Configured,
    _server: Upstream,
}

impl Site {
    async fn start(path: &'static str, options: &str) -> Self {
        let published = Arc::new(Mutex::new(None::<Value>));
        let keys = Arc::clone(&published);
        let provider = Upstream::start(move |request| {
            let own = format!("http://{}", request.headers()["host"].to_str().unwrap());
            let about =
                json!({ "issuer": format!("{own}{path}"), "jwks_uri": format!("{own}/keys") });
            let document =
                match request.uri().path().strip_suffix("/.well-known/openid-configuration") {
                    Some(start) => (start == path.trim_end_matches('/')).then_some(about),
                    None => keys.lock().clone(),
                };
            let response = document.map(|json| Response::new(full(json.to_string())));
            async { response.unwrap_or_else(|| status(StatusCode::NOT_FOUND)) }
        })
        .await;

        let server = Upstream::start(async |request| {
            let name = request.headers().get("x-authenticated-client");
            Response::new(full(name.map_or("-", |name| name.to_str().unwrap()).to_owned()))
        })
        .await;

        let issuer = format!("http://{}{path}", provider.address);
        let options = format!("[auth]\nissuer = '{issuer}'\naudience = 'api'\n{options}");
        let configured = Configured::start(&config(&options, &[&server])).await;

        // `jsonwebtoken` needs the key in PKCS #1 format, which is the PKCS #8 encoding without its
        // 26-byte header.
        let key = KeyPair::generate(KeySize::Rsa2048).unwrap().as_der().unwrap();
        let key = EncodingKey::from_rsa_der(&key.as_ref()[26..]);
        Self { issuer, key, published, provider, configured, _server: server }
    }

    /// Publishes a key set with one entry for each of `keys`. Each entry is the same RSA key, with
    /// the given fields, such as `kid`, added.
    fn publish(&self, keys: &[Value]) {
        let jwk = json!(Jwk::from_encoding_key(&self.key, Algorithm::RS256).unwrap());
        let bare = json!({ "kty": "RSA", "n": jwk["n"], "e": jwk["e"] });
        let keys: Vec<_> = keys.iter().map(|fields| merged(bare.clone(), fields)).collect();
        *self.published.lock() = Some(json!({ "keys": keys }));
    }

    async fn call(&self, key: &str, claims: &Value) -> Answer {
        let usual = json!({ "iss": self.issuer, "sub": "ada", "aud": "api", "exp": 1_u64 << 32 });
        let header = Header { kid: Some(key.into()), ..Header::new(Algorithm::RS256) };
        let token = encode(&header, &merged(usual, claims), &self.key).unwrap();
        ask(&self.configured.gateway, "GET /", &[("authorization", &format!("Bearer {token}"))])
            .await
    }
}

fn merged(mut object: Value, more: &Value) -> Value {
    object.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    object
}

#[tokio::test]
async fn tokens_of_keycloak_entra_auth0_and_google_are_accepted() {
    let usual = || json!({ "kid": "k", "use": "sig", "alg": "RS256", "x5c": ["AA=="] });
    let keycloak = (
        "/realms/shop",
        vec![json!({ "kid": "enc", "use": "enc", "alg": "RSA-OAEP" }), usual()],
        json!({
            "aud": ["api", "account"],
            "scope": "openid write",
            "realm_access": { "roles": ["admin"] },
        }),
        "'write', 'role:admin'",
    );
    let entra = (
        "/tenant/v2.0",
        vec![json!({ "kid": "k", "use": "sig", "x5t": "k", "cloud_instance_name": "a.test" })],
        json!({ "scp": "read write", "roles": ["admin"], "nbf": 1, "ver": "2.0" }),
        "'write', 'role:admin'",
    );

    let claims = json!({ "sub": "auth0|7", "scope": ["read"], "permissions": ["write"] });
    for (path, keys, claims, scopes) in
        [keycloak, entra, ("/", vec![usual()], claims, "'read', 'write'")]
    {
        let site = Site::start(path, &format!("[[route]]\nscopes = [{scopes}]")).await;
        site.publish(&keys);
        assert_eq!(site.call("k", &claims).await.status, 200, "{path}");
        assert_eq!(site.call("k", &json!({ "scope": "write role:admin" })).await.status, 403);
        assert_eq!(site.call("enc", &claims).await.status, 401);
    }

    let google = Site::start("", "[[route]]\nauth = true").await;
    google.publish(&[usual()]);
    for (claims, expected) in [
        (json!({ "iss": google.provider.address.to_string(), "sub": "107" }), "token:107"),
        (json!({ "aud": "other" }), "another audience"),
        (json!({ "iss": "https://evil.test" }), "another issuer"),
        (json!({ "exp": 1 }), "has expired"),
    ] {
        let answer = google.call("k", &claims).await.body;
        assert!(answer.contains(expected), "{answer}");
    }
}

#[tokio::test]
async fn a_new_signing_key_works_at_once_and_survives_a_provider_outage_and_a_reload() {
    let site = Site::start("", "[[route]]\nauth = true").await;
    let claims = json!({});
    assert_eq!(site.call("old", &claims).await.status, 503, "the client is not at fault");

    for key in ["old", "new"] {
        site.publish(&[json!({ "kid": key })]);
        assert_eq!(site.call(key, &claims).await.status, 200, "{key}");
    }

    *site.published.lock() = None;
    site.configured.gateway.reload().unwrap();
    let before = site.provider.requests();
    let start = std::time::Instant::now();

    let answers = futures_util::future::join_all((0..30).map(|_| site.call("old", &claims))).await;
    assert!(answers.iter().all(|answer| answer.status == 401));
    assert!(site.provider.requests() - before <= 3 + start.elapsed().as_secs());
    assert_eq!(site.call("new", &claims).await.status, 200);
}

#[tokio::test]
async fn a_cached_token_is_rejected_after_a_reload_changes_the_audience() {
    let site = Site::start("", "[[route]]\nauth = true").await;
    site.publish(&[json!({ "kid": "k" })]);
    assert_eq!(site.call("k", &json!({})).await.status, 200);

    let text = std::fs::read_to_string(&site.configured.file).unwrap();
    site.configured.reload(&text.replace("audience = 'api'", "audience = 'other'"));
    assert_eq!(site.call("k", &json!({})).await.status, 401);
}

#[tokio::test]
async fn tokens_are_rejected_after_the_provider_withdraws_their_signing_key() {
    let site = Site::start("", "renew = '1s'\n[[route]]\nauth = true").await;
    let claims = json!({});

    site.publish(&[json!({ "kid": "old" })]);
    assert_eq!(site.call("old", &claims).await.status, 200);
    site.publish(&[json!({ "kid": "new" })]);
    let is_refused = || async { site.call("old", &claims).await.status == 401 };
    testing::until("the key is refused", is_refused).await;
}

#[tokio::test]
async fn a_token_and_an_api_key_with_the_same_name_have_separate_rate_limits() {
    let site = Site::start("", &format!("{KEY}[[route]]\nauth = true\nlimit.rate = '1/h'")).await;
    site.publish(&[json!({ "kid": "k" })]);
    assert_eq!(site.call("k", &json!({})).await.body, "token:ada");
    assert_eq!(
        ask(&site.configured.gateway, "GET /", &[("x-api-key", "ada-key")]).await.body,
        "ada"
    );
}

#[tokio::test]
async fn a_webhook_can_send_its_own_token_to_a_public_route() {
    let site = Site::start("", "").await;
    let answer = ask(&site.configured.gateway, "POST /", &[("authorization", "Bearer own")]).await;
    assert_eq!(answer.body, "-");

    site.publish(&[json!({ "kid": "k" })]);
    assert_eq!(site.call("k", &json!({ "iss": "https://hooks.test" })).await.body, "-");
    assert_eq!(site.provider.requests(), 0);
    assert_eq!(site.call("k", &json!({})).await.body, "token:ada", "the first user has a name");
}
