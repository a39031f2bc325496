//! The signals with which an operator stops or reloads a process.

use std::io;

/// A request of the operator to the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGINT, SIGTERM, or Ctrl-C: stop gracefully.
    Stop,
    /// SIGHUP: a terminal sends it when it closes, and operators of servers to reload the configuration.
    Hangup,
}

/// Catches the signals of the process. Returns a function that waits for the next one.
///
/// # Errors
///
/// Returns an error if the operating system does not allow it.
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
