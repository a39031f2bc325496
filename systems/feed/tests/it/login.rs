//! An app gets only the access that a user has given to it.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use common::accounts::Role;
use serde_json::{Value, json};
use testing::{answer, ok};

use crate::support::{EMPTY, HTTP, Site, User};

/// Registers an app, and returns its JSON with `client_id`, `client_secret`, and `redirect_uri`.
async fn register(site: &Site) -> Value {
    let app =
        json!({ "client_name": "test", "redirect_uris": "app://back", "scopes": "read write" });
    ok(HTTP.post(site.nodes[0].url("/api/v1/apps")).json(&app)).await
}

async fn log_in(site: &Site, app: &Value, query: &str) -> Option<User> {
    let url = site.nodes.last().unwrap().url(&format!("/oauth/token?{query}"));
    let (status, answer) = answer(HTTP.post(url).json(app)).await;
    assert!([200, 400, 401].contains(&status), "{answer}");
    Some(User::new(&site.nodes, answer["access_token"].as_str()?.to_owned()).await)
}

/// Encodes scopes as they appear inside an authorization code or a token.
fn encoded(scopes: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(json!(scopes).to_string())
}

#[tokio::test]
async fn each_scope_grants_access_only_to_its_own_routes() {
    let site = Site::start(EMPTY).await;
    let bob = site.user("bob").await;
    let app = register(&site).await;

    // Each request gets 403 without its scope. With the scope, it gets 200, or 404 because id 7
    // does not exist.
    let routes = [
        ("read:accounts", "GET accounts/7"),
        ("read:favourites", "GET favourites"),
        ("read:follows", "GET accounts/relationships"),
        ("read:lists", "GET lists/1"),
        ("read:notifications", "GET notifications"),
        ("read:search", "GET /api/v2/search"),
        ("read:statuses", "GET timelines/home"),
        ("write:favourites", "POST statuses/7/favourite"),
        ("write:follows", "POST accounts/7/follow"),
        ("write:media", "PUT media/7"),
        ("write:notifications", "POST notifications/clear"),
        ("write:statuses", "DELETE statuses/7"),
        ("write:statuses", "POST statuses/7/reblog"),
    ];
    for granted in routes.map(|(scope, _)| scope).into_iter().chain(["read", "write"]) {
        let path = format!("/oauth/authorize?response_type=code&scope={granted}");
        let redirect = ok(bob.request("POST", &path).json(&app)).await["redirect"].take();
        let (_, code) = redirect.as_str().unwrap().split_once('?').unwrap();
        let path = format!("/oauth/token?grant_type=authorization_code&{code}");
        let client = bob.with_token(&ok(site.anonymous().request("POST", &path).json(&app)).await);

        for (needed, line) in routes {
            let (method, path) = line.split_once(' ').unwrap();
            let (status, _) = answer(client.request(method, path)).await;
            let expected: &[u16] = if needed.starts_with(granted) { &[200, 404] } else { &[403] };
            assert!(expected.contains(&status), "`{line}` with {granted} got {status}");
        }
    }
}

#[tokio::test]
async fn the_password_grant_checks_the_password_and_limits_the_token_to_the_requested_scope() {
    let site = Site::start(EMPTY).await;
    site.accounts.add("ada", Role::Operator, Some("right")).await.unwrap();
    let app = register(&site).await;
    let draft = json!({ "status": "x" });
    let with =
        async |rest| log_in(&site, &app, &format!("grant_type=password&username=ada&{rest}")).await;
    assert!(with("password=wrong").await.is_none());

    assert!(with("password=right&scope=push").await.is_none(), "the app has not registered it");
    let reader = with("password=right&scope=read").await.unwrap();
    assert_eq!(answer(reader.draft(&draft)).await.0, 403);

    let secret = reader.token.rsplit('.').next().unwrap();
    for forged in [reader.token.replace(&encoded("read"), &encoded("write")), secret.to_owned()] {
        let forger = reader.with_token(&json!({ "access_token": forged }));
        assert_eq!(answer(forger.draft(&draft)).await.0, 401);
    }

    let writer = with("password=right&scope=read+write").await.unwrap();
    writer.post("allowed").await;
    assert_eq!(answer(writer.draft(&draft).header("act-for", "bob")).await.0, 403);
    assert_eq!(answer(writer.request("POST", "/account/tokens")).await.0, 401);
    ok(writer.request("POST", "/oauth/revoke").json(&json!({ "token": writer.token }))).await;
    assert_eq!(answer(writer.draft(&draft)).await.0, 401);
}

#[tokio::test]
async fn an_authorization_code_works_once_and_only_for_its_app() {
    let site = Site::start(EMPTY).await;
    let bob = site.user("bob").await;
    let app = register(&site).await;

    // The verifier and the challenge are the example values from RFC 7636.
    let verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
    let path = "/oauth/authorize?response_type=code&state=7&code_challenge_method=S256\
                &code_challenge=E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM";
    let authorize = |app: &Value| bob.request("POST", path).json(app);
    let changed = |name: &str, value: &str| {
        let mut app = app.clone();
        app[name] = value.into();
        app
    };

    assert_eq!(answer(authorize(&app).header("origin", "https://evil.example")).await.0, 403);
    assert_eq!(answer(authorize(&changed("redirect_uri", "https://evil.example"))).await.0, 400);

    let script = "Java\tScript:alert(1)//";
    let handmade =
        json!({ "name": "x", "redirect_uris": [script], "scopes": "read", "verifier": "" })
            .to_string();
    let handmade =
        json!({ "client_id": BASE64_URL_SAFE_NO_PAD.encode(handmade), "redirect_uri": script });
    assert_eq!(answer(authorize(&handmade)).await.1["error"], "invalid_request");

    let answer = ok(authorize(&app)).await;
    let code = answer["redirect"].as_str().unwrap().strip_prefix("app://back?").unwrap();
    assert!(code.ends_with("&state=7"));
    let query = format!("grant_type=authorization_code&{code}&code_verifier={verifier}");

    assert!(log_in(&site, &register(&site).await, &query).await.is_none());
    assert!(log_in(&site, &changed("client_secret", "wrong"), &query).await.is_none());
    assert!(log_in(&site, &app, &query.replace(verifier, "")).await.is_none());
    assert!(
        log_in(&site, &app, &query.replace(&encoded("read"), &encoded("write"))).await.is_none()
    );
    assert_eq!(log_in(&site, &app, &query).await.unwrap().id, bob.id);
    assert!(log_in(&site, &app, &query).await.is_none());
}
