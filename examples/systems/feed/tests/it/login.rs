//! An app gets only the access that a person has given to it.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use common::accounts::Role;
use serde_json::{Value, json};
use testing::{answer, ok};

use crate::site::{EMPTY, HTTP, Person, Site};

/// Returns `client_id`, `client_secret`, and `redirect_uri`.
async fn register(site: &Site) -> Value {
    let app = json!({ "client_name": "test", "redirect_uris": "app://back" });
    ok(HTTP.post(site.nodes[0].url("/api/v1/apps")).json(&app)).await
}

async fn log_in(site: &Site, app: &Value, query: &str) -> Option<Person> {
    let url = site.nodes.last().unwrap().url(&format!("/oauth/token?{query}"));
    let (status, answer) = answer(HTTP.post(url).json(app)).await;
    assert!([200, 400].contains(&status), "{answer}");
    Some(Person::new(&site.nodes, answer["access_token"].as_str()?.to_owned()).await)
}

#[tokio::test]
async fn a_token_needs_the_password_and_has_only_its_scope() {
    let site = Site::start(EMPTY).await;
    site.accounts.add("ada", Role::Operator, Some("right")).await.unwrap();
    let (app, draft) = (register(&site).await, json!({ "status": "x" }));
    let with =
        async |rest| log_in(&site, &app, &format!("grant_type=password&username=ada&{rest}")).await;
    assert!(with("password=wrong").await.is_none());

    let mut reader = with("password=right&scope=read").await.unwrap();
    assert_eq!(answer(reader.draft(&draft)).await.0, 403);
    let token = reader.token.clone();
    for forged in ["write.", ""] {
        reader.token = token.replace("read.", forged);
        assert_eq!(answer(reader.draft(&draft)).await.0, 401);
    }

    let writer = with("password=right&scope=read+write").await.unwrap();
    writer.post("allowed").await;
    assert_eq!(answer(writer.draft(&draft).header("act-for", "bob")).await.0, 403);
    assert_eq!(answer(writer.request("POST", "/account/tokens")).await.0, 401);
    ok(writer.request("POST", "/oauth/revoke").json(&json!({ "token": writer.token }))).await;
    assert_eq!(answer(writer.draft(&draft)).await.0, 401);
}

#[tokio::test]
async fn a_code_works_once_and_only_for_its_app() {
    let site = Site::start(EMPTY).await;
    let (bob, app) = (site.person("bob").await, register(&site).await);
    // The example of RFC 7636.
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
    let handmade = json!({ "name": "x", "redirect_uris": [script], "secret_hash": "" }).to_string();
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
    assert!(log_in(&site, &app, &query.replace("read.", "write.")).await.is_none());
    assert_eq!(log_in(&site, &app, &query).await.unwrap().id, bob.id);
    assert!(log_in(&site, &app, &query).await.is_none());
}
