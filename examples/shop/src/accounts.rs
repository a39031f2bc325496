//! Customers, and how they sign in.

use axum::response::{Html, Redirect, Result};
use axum::{Extension, Form, extract::Request, http::StatusCode};
use axum_login::{AuthSession, AuthUser, AuthnBackend};

use crate::{internal_error, message, page};

#[derive(Clone, Debug)]
pub struct Customer {
    pub name: String,
    password_hash: String,
    balance: i64,
}

impl AuthUser for Customer {
    type Id = String;

    fn id(&self) -> String {
        self.name.clone()
    }

    fn session_auth_hash(&self) -> &[u8] {
        self.password_hash.as_bytes()
    }
}

#[derive(serde::Deserialize)]
pub struct Login {
    name: String,
    password: String,
}

#[derive(Clone)]
pub struct Customers(pub sqlx::SqlitePool);

impl AuthnBackend for Customers {
    type User = Customer;
    type Credentials = Login;
    type Error = sqlx::Error;

    async fn authenticate(&self, login: Login) -> sqlx::Result<Option<Customer>> {
        let Some(customer) = self.get_user(&login.name).await? else { return Ok(None) };
        // Unlike `spawn_blocking`, this holds the bulkhead's permit even if the client disconnects.
        let verify = || password_auth::verify_password(&login.password, &customer.password_hash);
        Ok(tokio::task::block_in_place(verify).is_ok().then_some(customer))
    }

    async fn get_user(&self, name: &String) -> sqlx::Result<Option<Customer>> {
        let query = "SELECT name, password_hash, balance FROM customers WHERE name = ?";
        let row = sqlx::query_as(query).bind(name).fetch_optional(&self.0).await?;
        Ok(row.map(|(name, password_hash, balance)| Customer { name, password_hash, balance }))
    }
}

type Auth = AuthSession<Customers>;
type ErrorPage = (StatusCode, Html<String>);

pub async fn form() -> Html<String> {
    page(
        "<form method=post><label>Name <input name=name></label> <label>Password \
         <input name=password type=password></label> <button>Sign in</button></form>",
    )
}

pub async fn sign_in(auth: Auth, Form(login): Form<Login>) -> Result<Redirect> {
    let customer = auth.authenticate(login).await.map_err(internal_error)?;
    let customer = customer.ok_or((StatusCode::UNAUTHORIZED, message("wrong name or password")))?;
    auth.login(&customer).await.map_err(internal_error)?;
    Ok(Redirect::to("/checkout"))
}

/// Refuses visitors who have not signed in, and tells the later layers who the customer is.
pub async fn authenticate(auth: Auth, mut request: Request) -> Result<Request, ErrorPage> {
    let customer =
        auth.user().await.ok_or((StatusCode::UNAUTHORIZED, message("please sign in")))?;
    request.extensions_mut().insert(customer);
    Ok(request)
}

pub async fn show(Extension(customer): Extension<Customer>) -> Html<String> {
    message(&format!("{} has {} cents", customer.name, customer.balance))
}
