//! People, services, and operators, who prove who they are with a password or a token.
//!
//! ```no_run
//! use common::routes::{Routes, get};
//! use common::accounts::{self, Account, AccountOptions, Accounts};
//! use common::{Error, Options, Page, Running, Server, Shutdown, Store};
//!
//! async fn start(options: Options, people: AccountOptions) -> Result<Running, Error> {
//!     let store = Store::open(&options.store("hello")?, &[accounts::SCHEMA]).await?;
//!     let accounts = Accounts::new(store, "hello")?;
//!     let welcome = accounts.set_up(&people).await?;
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
//! | let people sign in on a page | [`SIGN_IN`] |
//! | add accounts and tokens from outside | [`AccountOptions`], and the routes of [`Accounts::serve`] |

mod account;
mod directory;
mod error;
mod extract;
mod options;
mod passwords;
mod routes;
mod set_up;
mod tokens;

pub use account::{Account, Role, is_name};
pub use directory::Accounts;
pub use error::AccountError;
pub use extract::Operator;
pub use options::AccountOptions;
pub use set_up::Welcome;
pub use tokens::random_token;

/// The tables of this module. Add them to the schema of the system.
pub const SCHEMA: crate::Schema = crate::Schema::new("accounts", &[TABLES]);

const TABLES: &str = "
create table accounts(name text primary key, role text not null, password text);
create table account_tokens(
    hash text primary key,
    account text not null,
    purpose text not null,
    issued bigint not null,
    expires bigint
);
create index account_tokens_account on account_tokens(account, issued);
";

/// Tags for [`Page::with_head`](crate::Page::with_head) that ask for name and password if necessary, and add
/// a button for signing out to `<header>`. In the script of the page, `await signedIn` returns `{ name, role }`.
///
/// If the page has a `<button id="ask-sign-in" hidden>`, guests see the page, and the form waits for that button.
pub const SIGN_IN: &str = include_str!("accounts/sign_in.html");
