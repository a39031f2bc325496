//! The signals with which an operator stops or reloads a process.

use std::io;

/// What a signal asks the process to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGINT, SIGTERM, or Ctrl-C: stop gracefully.
    Stop,
    /// SIGHUP, which a terminal sends when it closes. Operators also send it to make a server
    /// reload its configuration.
    Hangup,
}

/// Installs the process's signal handlers, and returns a function that waits for the next signal.
///
/// # Errors
///
/// Returns an error if a handler cannot be installed.
#[cfg(unix)]
pub fn signals() -> io::Result<impl AsyncFnMut() -> Signal> {
    use tokio::signal::unix::{SignalKind, signal};

    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;

    Ok(async move || {
        tokio::select! {
            _ = interrupt.recv() => Signal::Stop,
            _ = terminate.recv() => Signal::Stop,
            _ = hangup.recv() => Signal::Hangup,
        }
    })
}

/// Returns a function that waits for Ctrl-C.
///
/// # Errors
///
/// Never returns an error.
#[cfg(not(unix))]
pub fn signals() -> io::Result<impl AsyncFnMut() -> Signal> {
    Ok(async || {
        drop(tokio::signal::ctrl_c().await);
        Signal::Stop
    })
}
