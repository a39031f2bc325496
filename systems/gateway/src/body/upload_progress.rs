//! Tracks the progress of a request body, so that the gateway can tell whether the client or the
//! upstream is to blame for a delay or an error.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::config::Timeouts;
use crate::protocol::problem::Problem;

#[derive(Debug, Default)]
pub(crate) struct UploadProgress {
    progress: Mutex<Progress>,
    problem: OnceLock<Problem>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    last_part: Option<Instant>,
    /// Whether the gateway is waiting for the client to send more.
    is_stalled: bool,
}

impl UploadProgress {
    pub(crate) fn note_part(&self) {
        *self.progress.lock() = Progress { last_part: Some(Instant::now()), is_stalled: false };
    }

    pub(crate) fn note_wait(&self) {
        self.progress.lock().is_stalled = true;
    }

    pub(crate) fn fail(&self, problem: Problem) -> Problem {
        *self.problem.get_or_init(|| problem)
    }

    /// Returns the reason why the body ended too early.
    pub(crate) fn problem(&self) -> Option<Problem> {
        self.problem.get().copied()
    }

    /// Returns how long the caller should wait for the response before calling this method again.
    /// Once the time is up, returns a timeout error. The error blames the client if the upload is
    /// stalled, and the upstream otherwise.
    ///
    /// The time counts from when the latest part of the body was received or passed on, or from
    /// `start` if there has been none.
    pub(crate) fn time_left(
        &self,
        start: Instant,
        timeouts: &Timeouts,
    ) -> Result<Duration, Problem> {
        let Progress { last_part, is_stalled } = *self.progress.lock();
        let (limit, problem) = if is_stalled {
            (timeouts.request_body.max(timeouts.response), Problem::RequestTimeout)
        } else {
            (timeouts.response, Problem::ResponseTimeout)
        };

        let left = limit.checked_sub(last_part.unwrap_or(start).elapsed()).ok_or(problem)?;
        Ok(left.min(timeouts.response))
    }
}
