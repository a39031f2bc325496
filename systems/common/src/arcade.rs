//! Support for running a system inside the arcade, where its pages link back to the arcade, and it
//! accepts sign-in tickets.
//!
//! A system has no option or environment variable that turns this on. Only the arcade's program
//! calls [`join`], so a system that runs alone accepts no tickets.

use std::net::SocketAddr;
use std::sync::OnceLock;

static ARCADE: OnceLock<Arcade> = OnceLock::new();

/// The arcade in which this process runs.
#[allow(missing_debug_implementations)] // It would print the token.
pub struct Arcade {
    /// The address of the arcade's page.
    pub address: SocketAddr,
    /// The token with which the arcade asks this system for tickets, if the system has accounts.
    pub ticket_token: Option<String>,
}

/// Makes this process a part of an arcade. Call it before the system starts. Only the first call
/// has an effect.
pub fn join(arcade: Arcade) {
    ARCADE.get_or_init(|| arcade);
}

/// Returns the URL of the arcade's page, or `None` if the system runs alone.
pub fn url() -> Option<String> {
    Some(format!("http://{}/", ARCADE.get()?.address))
}

#[cfg(feature = "accounts")]
pub(crate) fn ticket_token() -> Option<&'static str> {
    ARCADE.get()?.ticket_token.as_deref()
}
