//! Authentication: users, services, and operators sign in with a password or a token.
//!
//! ```no_run
//! use common::routes::{Routes, get};
//! use common::accounts::{self, Account, AccountOptions, Accounts};
//! use common::{Error, Options, Page, Running, Server, Shutdown};
//!
//! async fn start(options: Options, users: AccountOptions) -> Result<Running, Error> {
//!     let db = options.open_db("hello", &[accounts::SCHEMA]).await?;
//!     let accounts = Accounts::new(db, "hello")?;
//!     let welcome = accounts.set_up(&users).await?;
//!     let script = "const { name } = await signedIn; document.body.append(`Hello, ${name}`);";
//!     let page = Page::new("Hello", "", "<header></header>", script).with_head(accounts::SIGN_IN);
//!     let app = Routes::new()
//!         .route("/", get(async || page))
//!         .route("/name", get(async |account: Account| account.name));
//!     let server = Server::new(&options.server).accounts(&accounts);
//!     let running = server.start(options.listen(7000), app, Shutdown::default()).await?;
//!     welcome.print(running.address());
//!     Ok(running)
//! }
//! ```
//!
//! | You want to | Use |
//! |---|---|
//! | know who sends a request or opens a WebSocket | the extractors [`Account`], `Option<Account>`, and [`Operator`] |
//! | check a token or a password that arrives inside a protocol | [`Accounts::by_token`], [`Accounts::by_password`] |
//! | end a long connection when its token is revoked | [`Accounts::revoked`] |
//! | be an OAuth server | [`Accounts::issue_code`], [`Accounts::redeem`], [`Accounts::issue_to_app`], [`Accounts::revoke`] |
//! | let users sign in on a page | [`SIGN_IN`] |
//! | add accounts and tokens from outside | [`AccountOptions`], and the routes below |
//!
//! # Routes
//!
//! [`Server::accounts`](crate::Server::accounts) adds these routes:
//!
//! | Route | Effect |
//! |---|---|
//! | `GET /account` | returns `{"name", "role"}`, or `null` |
//! | `POST /account/session` | sets the cookie for `{"name", "password"}`, or for the `{"code"}` of a link |
//! | `DELETE /account/session` | revokes the cookie or the token of the request, and the tokens that it has created |
//! | `POST /account/tokens` | returns a new `{"token"}` |
//! | `DELETE /account/tokens` | revokes all tokens and cookies of the account |
//! | `PUT /account/password` | takes `{"current_password", "new_password"}`, and revokes all tokens and other cookies |
//! | `POST /accounts` | lets operators add `{"name"}`, with an optional `role` and `password`; returns `{"token"}` |
//! | `PATCH /accounts/{name}` | lets operators set `{"disabled"}`, which also revokes all tokens |
//! | `DELETE /accounts/{name}/tokens` | lets operators revoke all tokens and cookies of an account |
//!
//! In the [arcade](crate::arcade), `POST /account/tickets` also gives the arcade a `{"ticket"}`,
//! which `POST /account/session` accepts once, within 30 s.
//!
//! # Revocation
//!
//! Once all tokens of an account have been revoked, no node accepts a new request with one of them,
//! and requests that are already running cannot create new tokens. Open sockets, uploads, and long
//! polls end within 10 s.
//!
//! A revocation does not undo what an account has done, such as sharing a file or adding an
//! account, and does not interrupt a download. A revoked service token becomes valid again the next
//! time that a node starts with the same `--service-token`.

mod account;
mod brute_force;
mod devices;
mod directory;
mod error;
mod extract;
mod hashing;
mod middleware;
mod options;
mod passwords;
mod revocation;
mod routes;
mod set_up;
mod tickets;
mod tokens;

pub use account::{Account, Role, is_name};
pub use directory::Accounts;
pub use error::AccountError;
pub use extract::{Operator, record};
pub use options::AccountOptions;
pub use set_up::Welcome;
pub use tokens::random_token;

use crate::db::Schema;

/// The tables that this module needs. Add them to your system's schema.
pub const SCHEMA: Schema = Schema::new("accounts", &[include_str!("accounts/migrations/1.sql")]);

/// HTML for [`Page::with_head`](crate::Page::with_head) that shows a sign-in form if necessary, and
/// adds buttons for changing the password and signing out to the `<header>`. In the page's script,
/// `await signedIn` returns `{ name, role }`.
///
/// If the page has a `<button id="ask-sign-in" hidden>`, guests can see the page, and the form only
/// appears when they press that button.
pub const SIGN_IN: &str = include_str!("accounts/sign_in.html");
