//! The two ways in which the work on a video fails.

use common::Error;

#[derive(Debug)]
pub(crate) enum Failure {
    /// Another attempt would fail too. The text is for the owner of the file.
    File(String),
    /// A disk, a server, or a process has failed, and may work later.
    Service(Error),
}

impl Failure {
    pub(crate) fn file(reason: impl Into<String>) -> Self {
        Self::File(reason.into())
    }
}

impl<E: Into<Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::Service(error.into())
    }
}
