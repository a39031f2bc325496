//! Runs one system in a child process, which is a copy of the arcade's own program.

use std::process::ExitCode;
use std::{env, io, thread};

use common::arcade::{self, Arcade};

use crate::catalog::{self, Entry};

/// The environment variable that selects the system to run. The `kv` nodes are further copies of
/// this program, and inherit the variable.
pub(crate) const VARIABLE: &str = "ARCADE_SYSTEM";

/// The environment variable that holds the address of the arcade's page.
pub(crate) const ADDRESS: &str = "ARCADE_ADDRESS";

/// The environment variable that holds the token with which the arcade requests sign-in tickets
/// from the system.
pub(crate) const TICKET_TOKEN: &str = "ARCADE_TICKET_TOKEN";

/// Returns the system that this process should run, or `None` if this process is the arcade itself.
pub(crate) fn wanted() -> Option<&'static Entry> {
    catalog::find(&env::var(VARIABLE).ok()?).ok()
}

/// Runs the system until its standard input is closed. The arcade closes that pipe to stop the
/// system, and the operating system closes it if the arcade crashes.
pub(crate) fn run(entry: &Entry) -> ExitCode {
    if let Some(address) = env::var(ADDRESS).ok().and_then(|address| address.parse().ok()) {
        arcade::join(Arcade { address, ticket_token: env::var(TICKET_TOKEN).ok() });
    }

    thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        #[cfg(unix)]
        let _ = nix::sys::signal::raise(nix::sys::signal::SIGTERM);
        #[cfg(not(unix))]
        std::process::exit(0);
    });

    (entry.main)()
}
