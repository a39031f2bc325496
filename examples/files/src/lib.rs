//! A file storage built with voussoir.

#![forbid(unsafe_code)]

mod options;

use service::accounts::{self, Accounts};
use service::{Error, Running, Shutdown, Store};

pub use options::Options;

/// Starts the service.
///
/// # Errors
///
/// Returns an error if an option is invalid, or if the address or the database is not available.
pub async fn start(options: Options) -> Result<Running, Error> {
    let store = Store::open(&options.service.store("files")?, &[accounts::SCHEMA]).await?;
    let accounts = Accounts::new(store, "files", &options.accounts)?;
    let welcome = accounts.set_up(&options.accounts).await?;
    let router = accounts.serve(axum::Router::new());
    let running = Running::start(options.service.listen(8100), router, Shutdown::default()).await?;
    welcome.print(running.address());
    Ok(running)
}
