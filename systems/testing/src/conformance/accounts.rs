//! Lets the conformance suite test the account routes from `common`, in any system that has
//! accounts.
//!
//! Start the system with [`ENV`], add [`routes`], and call [`sign_up`] and [`revoke`] from the
//! methods of [`System`](super::System) that have the same names.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::request::unique;
use super::{Client, Request, Result, Role, Route};

/// The name and the value of the environment variable that sets the demo accounts' password. The
/// READMEs show the same password.
pub const ENV: (&str, &str) = ("DEMO_PASSWORD", "PASSWORD");

/// The password of the accounts that the suite creates.
const PASSWORD: &str = "a-long-password";

/// Returns the routes for sessions, tokens, passwords, and the management of accounts.
pub fn routes() -> Vec<Route> {
    let new_password = json!({ "current_password": "{password}", "new_password": "new-{text}" });
    let new_account = json!({ "name": "{unique}", "password": "new-{text}" });
    vec![
        Route::public("GET /account"),
        Route::public(sign_in()),
        Route::public("DELETE /account/session"),
        Route::user("POST /account/tokens"),
        Route::user("DELETE /account/tokens"),
        Route::user(Request::new("PUT /account/password").json(&new_password)),
        Route::operator(Request::new("POST /accounts").json(&new_account)),
        Route::operator(Request::new("PATCH /accounts/{name}").json(&json!({ "disabled": false }))),
        Route::operator("DELETE /accounts/{name}/tokens"),
    ]
}

/// Creates an account, and makes `client` authenticate with the account's token. Also sets the
/// client's values for the request placeholders `{name}` and, if needed, `{password}`.
///
/// # Errors
///
/// Returns an error if the demo account `ada` cannot create accounts.
pub async fn sign_up(client: &mut Client, role: Role) -> Result {
    let name = unique();
    let mut account = json!({ "name": name });
    if client.needs("password") {
        account["password"] = PASSWORD.into();
        client.set("password", PASSWORD);
    }
    if role == Role::Operator {
        account["role"] = "operator".into();
    }

    // Always send the operator's requests from the same address, because a node would hash the
    // password again for each new address.
    let ada = with_password(&client.at_admin_address(), "ada", ENV.1);
    let token = ada.ok(Request::new("POST /accounts").json(&account)).await?.field("/token")?;
    client.authenticate("authorization", &format!("Bearer {token}"));
    client.set("name", &name);
    Ok(())
}

/// Creates several kinds of credentials, and then revokes them. Returns one client for each: the
/// original token, a second token, a session cookie, and the old password.
///
/// Each credential is first used on two nodes, in case they cache it. The function then changes the
/// password, and revokes all tokens.
///
/// # Errors
///
/// Returns an error if a credential does not work before the revocation, or if the revocation
/// fails.
pub async fn revoke(client: Client) -> Result<Vec<Client>> {
    let name = client.get("name").ok_or("the client has no account")?;
    let by_password = with_password(&client, name, PASSWORD);

    let token = by_password.ok("POST /account/tokens").await?.field("/token")?;
    let mut by_token = client.clone();
    by_token.authenticate("authorization", &format!("Bearer {token}"));

    let session = client.ok(sign_in()).await?;
    let cookie = session.header("set-cookie").and_then(|cookie| cookie.split(';').next());
    let mut by_cookie = client.clone();
    by_cookie.authenticate("cookie", cookie.ok_or("signing in sets no cookie")?);

    let clients = vec![client.clone(), by_token, by_cookie, by_password];
    for client in &clients {
        client.ok("GET /account").await?.field("/name")?;
        client.on_next_node().ok("GET /account").await?.field("/name")?;
    }

    let change = json!({ "current_password": PASSWORD, "new_password": "another-password" });
    client.ok(Request::new("PUT /account/password").json(&change)).await?;
    with_password(&client, name, "another-password").ok("DELETE /account/tokens").await?;
    Ok(clients)
}

fn sign_in() -> Request {
    Request::new("POST /account/session")
        .json(&json!({ "name": "{name}", "password": "{password}" }))
}

fn with_password(client: &Client, name: &str, password: &str) -> Client {
    let mut client = client.clone();
    let encoded = STANDARD.encode(format!("{name}:{password}"));
    client.authenticate("authorization", &format!("Basic {encoded}"));
    client
}
