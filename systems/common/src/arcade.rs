//! Support for running a system inside the arcade, the program that runs all example systems behind
//! one gateway. There, the system's pages link back to the arcade, and the system accepts single
//! sign-on tickets.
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
    /// The token that the arcade presents when it asks this system for a single sign-on ticket. It
    /// is `None` if the system has no accounts.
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
