//! Database errors, classified by how a caller should react.

use std::io::ErrorKind;
use std::sync::Arc;

use thiserror::Error;
use voussoir::breaker::BulkheadError;

use super::metrics;
use crate::{Problem, problem};

type Cause = Arc<dyn std::error::Error + Send + Sync>;

/// The error of a statement or a transaction. Cloning is cheap, so a cache can give it to all waiters of a load.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum DbError {
    /// The database cannot be reached, or cannot work right now. A write may have happened.
    #[error("the database is not available: {0}")]
    Unavailable(Cause),
    /// A [deadline](super#deadlines) has passed. A write may have happened.
    #[error("the database did not respond in time")]
    Timeout,
    /// No connection became free in time. The statement did not run.
    #[error("the database is busy: {0}")]
    Busy(BulkheadError),
    /// The disk is full, or only its [reserve](crate::disk) is left. Nothing was stored.
    #[error("the disk of the database is full")]
    DiskFull,
    /// A row with the same unique key exists. Nothing was stored.
    #[error("the database already has this row: {0}")]
    Duplicate(Cause),
    /// The statement was expected to return a row.
    #[error("the database has returned no row")]
    NoRow,
    /// A statement, a value, or an option is wrong, so a retry does not help.
    #[error("cannot use the database: {0}")]
    Invalid(Cause),
}

impl DbError {
    /// Creates [`Invalid`](Self::Invalid), for example in an implementation of [`FromSql`](super::FromSql).
    pub fn invalid(cause: impl Into<crate::Error>) -> Self {
        Self::Invalid(cause.into().into())
    }

    pub(super) fn unavailable(cause: impl Into<crate::Error>) -> Self {
        Self::Unavailable(cause.into().into())
    }

    /// Returns whether the same call may succeed later.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unavailable(_) | Self::Timeout | Self::Busy(_) | Self::DiskFull => true,
            Self::Duplicate(_) | Self::NoRow | Self::Invalid(_) => false,
        }
    }

    /// Returns whether the database has rejected a value of the write, so that this write can never succeed.
    ///
    /// Other [`Invalid`](Self::Invalid) errors, such as a missing table or a wrong password, end when an operator
    /// repairs them.
    pub fn is_bad_row(&self) -> bool {
        let (Self::Duplicate(cause) | Self::Invalid(cause)) = self else { return false };
        let Some(sqlx::Error::Database(cause)) = cause.downcast_ref() else { return false };

        let violates_constraint = cause.kind() != sqlx::error::ErrorKind::Other;
        // PostgreSQL's class of data exceptions. Only its codes have five characters.
        let is_invalid_value =
            cause.code().is_some_and(|code| code.len() == 5 && code.starts_with("22"));
        violates_constraint || is_invalid_value
    }

    /// Returns whether PostgreSQL has no free connection for the server, the database, or the role.
    pub(super) fn is_connection_limit(&self) -> bool {
        let Self::Unavailable(cause) = self else { return false };
        let Some(sqlx::Error::Database(cause)) = cause.downcast_ref() else { return false };
        cause.code().is_some_and(|code| code == "53300")
    }

    /// Returns whether the server has no TLS or a wrong certificate.
    pub(super) fn is_tls(&self) -> bool {
        let Self::Unavailable(cause) = self else { return false };
        match cause.downcast_ref() {
            Some(sqlx::Error::Tls(_)) => true,
            // rustls reports a failed handshake in this way.
            Some(sqlx::Error::Io(error)) => error.kind() == ErrorKind::InvalidData,
            _ => false,
        }
    }

    /// Counts the error in the metrics.
    pub(super) fn counted(self) -> Self {
        metrics::count_error(match self {
            Self::Unavailable(_) => "unavailable",
            Self::Timeout => "timeout",
            Self::Busy(_) => "busy",
            Self::DiskFull => "disk_full",
            Self::Invalid(_) => "invalid",
            // These are ordinary results, not faults.
            Self::Duplicate(_) | Self::NoRow => return self,
        });
        self
    }
}

impl From<sqlx::Error> for DbError {
    fn from(error: sqlx::Error) -> Self {
        match error {
            sqlx::Error::Database(_) => from_database(error),
            sqlx::Error::RowNotFound => Self::NoRow,
            sqlx::Error::Io(_)
            | sqlx::Error::Tls(_)
            | sqlx::Error::Protocol(_)
            | sqlx::Error::WorkerCrashed => Self::unavailable(error),
            _ => Self::invalid(error),
        }
    }
}

/// Classifies the [error codes of SQLite](https://sqlite.org/rescode.html) and
/// [those of PostgreSQL](https://www.postgresql.org/docs/current/errcodes-appendix.html).
fn from_database(error: sqlx::Error) -> DbError {
    let Some(cause) = error.as_database_error() else { return DbError::invalid(error) };
    if cause.is_unique_violation() {
        return DbError::Duplicate(Arc::new(error));
    }

    let code = cause.code().unwrap_or_default().into_owned();
    if cause.try_downcast_ref::<sqlx::sqlite::SqliteError>().is_some() {
        // The lowest byte is the primary code.
        return match code.parse().map(|code: u32| code & 0xff) {
            // Busy, or interrupted.
            Ok(5 | 9) => DbError::Timeout,
            Ok(13) => DbError::DiskFull,
            // Out of memory, or an I/O error.
            Ok(7 | 10) => DbError::unavailable(error),
            _ => DbError::invalid(error),
        };
    }

    // A lost connection, a deadlock, a lack of resources, a shutdown, or a standby.
    let transient = ["08", "40", "53", "57", "58", "25P03", "25006"];
    match code.as_str() {
        // A statement timeout, or a lock timeout.
        "57014" | "55P03" => DbError::Timeout,
        "53100" => DbError::DiskFull,
        // Another node has changed a table. Only a new connection prepares the statement again.
        "0A000" if cause.message().contains("cached plan") => DbError::unavailable(error),
        _ if transient.iter().any(|class| code.starts_with(class)) => DbError::unavailable(error),
        _ => DbError::invalid(error),
    }
}

/// Responds with 429 if the client has used up its share, and otherwise with 503.
impl From<DbError> for Problem {
    fn from(error: DbError) -> Self {
        match error {
            DbError::Busy(error) => problem::busy("requests", error),
            _ => Self::unavailable(error),
        }
    }
}
