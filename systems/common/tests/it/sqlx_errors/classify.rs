use voussoir::breaker::ErrorClass;

/// Classifies an error from a single statement or a whole transaction, in PostgreSQL or SQLite.
pub(crate) fn classify(error: &sqlx::Error) -> ErrorClass {
    match error {
        sqlx::Error::PoolTimedOut => ErrorClass::Unsent,
        // The commit may have arrived before the connection broke. That is true even for
        // `ConnectionRefused`, which Linux can also report for an established connection.
        sqlx::Error::Io(_) | sqlx::Error::Protocol(_) | sqlx::Error::WorkerCrashed => {
            ErrorClass::Transient
        }
        sqlx::Error::Database(error) => classify_code(&error.code().unwrap_or_default()),
        _ => ErrorClass::Permanent,
    }
}

fn classify_code(code: &str) -> ErrorClass {
    // PostgreSQL's codes for a serialization failure, a deadlock, and an unavailable lock, followed
    // by SQLite's codes for "busy" and "locked".
    const CONFLICTS: [&str; 9] = ["40001", "40P01", "55P03", "5", "261", "517", "773", "6", "262"];
    // PostgreSQL's error classes for a broken connection, exhausted resources, a shutdown, and I/O
    // errors.
    const FAILURES: [&str; 4] = ["08", "53", "57", "58"];

    match code {
        _ if CONFLICTS.contains(&code) => ErrorClass::Refused { retry_after: None },
        // PostgreSQL has too many connections, or is starting.
        "53300" | "57P03" => ErrorClass::Unsent,
        // PostgreSQL has canceled the statement, usually because of its `statement_timeout`.
        "57014" => ErrorClass::TimedOut,
        _ if code.len() == 5 && FAILURES.iter().any(|class| code.starts_with(class)) => {
            ErrorClass::Transient
        }
        _ => ErrorClass::Permanent,
    }
}
