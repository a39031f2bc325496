//! The reason why an attempt to reach an upstream failed. Clients see only the general `problem`,
//! while operators also see the detailed `cause`.

use std::error::Error;
use std::iter::successors;

use thiserror::Error;

use crate::protocol::problem::Problem;

#[derive(Debug, Error)]
#[error("{cause}")]
pub(crate) struct AttemptError {
    pub(crate) problem: Problem,
    pub(crate) cause: String,
}

impl AttemptError {
    pub(crate) fn new(problem: Problem, cause: &dyn Error) -> Self {
        Self { problem, cause: with_sources(cause) }
    }
}

impl From<Problem> for AttemptError {
    fn from(problem: Problem) -> Self {
        let cause = match problem {
            Problem::ConnectTimeout => "no connection within `timeouts.connect`".to_owned(),
            Problem::ResponseTimeout => "no response within `timeouts.response`".to_owned(),
            _ => problem.to_string(),
        };
        Self { problem, cause }
    }
}

/// Returns the message of an error, followed by the messages of its sources.
pub(crate) fn with_sources(error: &dyn Error) -> String {
    let errors = successors(Some(error), |error| (*error).source());
    errors.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
