//! The errors of a check, and of a simulated server.

use std::fmt;
use std::time::Duration;

use thiserror::Error;
use voussoir_core::ConfigError;

use crate::report::Report;

/// The error of [`Simulation::check`](crate::Simulation::check) and
/// [`Scenario::check`](crate::Scenario::check).
///
/// `Debug` prints the same text as `Display`, so `unwrap` and `?` in a test show the whole report.
///
/// To save the chart of a violation, take its report:
///
/// ```no_run
/// use voussoir_sim::{CheckError, Simulation};
///
/// let result = Simulation::new().check(0..50, |cluster| async move |call| cluster.call(call).await.is_ok());
/// if let Err(CheckError::Violation(report)) = &result {
///     std::fs::write("violation.svg", report.to_svg())?;
/// }
/// result?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, PartialEq, Error)]
#[non_exhaustive]
pub enum CheckError {
    /// An option is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The client violates a property.
    #[error("the client violates a property\n{0}\n{help}", help = help(.0))]
    Violation(Box<Report>),
}

impl fmt::Debug for CheckError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Returns the next steps for somebody who sees only the output of a failed test.
fn help(report: &Report) -> String {
    const GENERAL: &str = "\
        help: the documentation of voussoir-sim explains each property, and `allow` skips one\n\
        help: the client must use tokio's clock, because `std::time::Instant` stands almost still in a simulation";

    // Only a scenario that was generated from a seed has this field. One that was written by hand
    // needs no replay.
    if report.scenario.trouble.is_none() {
        return GENERAL.to_owned();
    }

    let seed = report.scenario.seed;
    format!("{GENERAL}\nhelp: to replay only this seed, pass `[{seed}]` to `Simulation::check`")
}

/// The error of one attempt at a simulated server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ServerError {
    /// The server refused the connection, so it has not executed the call.
    #[error("connection refused")]
    ConnectionRefused,
    /// The connection broke. The server may have executed the call.
    #[error("connection reset")]
    ConnectionReset,
    /// The server answered with an error. Except with status 429, it may have executed the call.
    #[error("status {code}")]
    Status {
        /// The HTTP status.
        code: u16,
        /// The time in the `Retry-After` header, if there is one.
        retry_after: Option<Duration>,
    },
}

impl ServerError {
    /// Returns whether the error proves that the server has not executed the call. Then even a call
    /// that is not idempotent can be retried.
    pub fn is_refusal(self) -> bool {
        matches!(self, Self::ConnectionRefused | Self::Status { code: 429, .. })
    }
}
