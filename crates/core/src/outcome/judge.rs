//! The one place that decides what the end of an attempt says about its server.
//!
//! Policies and middleware only collect [`AttemptFacts`]. The table in docs/DESIGN.md describes
//! [`judge`] row by row, and a test compares the two.

use crate::Outcome;

/// What is known about an attempt at its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AttemptFacts {
    /// What ended the attempt.
    pub ending: Ending,
    /// Whether the server had enough time.
    pub time: TimeLimit,
    /// What happened to the request body.
    pub upload: UploadFacts,
    /// Whether the headers of a successful response have arrived.
    pub response_has_begun: bool,
    /// Whether the caller has delayed the response body by a second or more in all.
    pub reader_is_slow: bool,
}

/// The event that ended an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The response is complete, or its body has run for long enough to show that the server works.
    Response,
    /// The server rejected the request.
    Refusal,
    /// No server could accept the request.
    InvalidRequest,
    /// The caller dropped the attempt.
    Cancellation,
    /// Our timer fired much too late, because this process is busy.
    LateTimer,
    /// Our timer fired.
    Timeout,
    /// The server, a proxy, or the HTTP client reported a timeout.
    ReportedTimeout,
    /// The connection broke before the response headers.
    BrokenConnection,
    /// The server answered with status 503 or a gRPC error. Unlike 500 and 502, these never answer
    /// a stalled upload.
    Unavailable,
    /// Any other failure, including a broken response body and a panic.
    Error,
}

/// Whether the server had enough time. The later the variant, the less the server is to blame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimeLimit {
    /// The attempt had its whole `attempt_timeout`, or at least half of the policy's `timeout`.
    Fair,
    /// The attempt had less time, or the caller's own deadline limits it.
    Short,
    /// The limit was short, and has passed. Work that obeys its deadline then returns an error
    /// itself.
    Expired,
}

/// What happened to a request body. Without a body, nothing is true.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UploadFacts {
    /// Whether the server lacks data because the body is not ready or has failed.
    pub is_stalled: bool,
    /// Whether the body took long enough to use up a noticeable part of the server's own timeout.
    pub was_slow: bool,
    /// Whether the body is too long to be recorded for a retry.
    pub is_long: bool,
}

impl AttemptFacts {
    /// Returns the facts about an attempt that had a fair time and no streams.
    pub fn new(ending: Ending) -> Self {
        Self {
            ending,
            time: TimeLimit::Fair,
            upload: UploadFacts::default(),
            response_has_begun: false,
            reader_is_slow: false,
        }
    }
}

impl Ending {
    /// Returns whether this is an error or a timeout. For other endings, nobody needs to look at
    /// the time, the upload, or the reader.
    pub const fn is_failure(self) -> bool {
        self.is_timeout()
            || matches!(self, Self::BrokenConnection | Self::Unavailable | Self::Error)
    }

    const fn is_timeout(self) -> bool {
        matches!(self, Self::Timeout | Self::ReportedTimeout)
    }
}

/// Returns the outcome that counts for the server.
///
/// A failure that the caller may have caused is `Abandoned`, not `Ignored`: if calls that end in
/// this way were invisible, a server that hangs would look idle and attract all of them.
#[inline]
pub fn judge(facts: AttemptFacts) -> Outcome {
    let AttemptFacts { ending, time, upload, response_has_begun, reader_is_slow } = facts;
    let caller_gave_up = ending == Ending::Cancellation
        || time == TimeLimit::Expired
        || (time == TimeLimit::Short && ending.is_timeout());

    match ending {
        Ending::Response => Outcome::Success,
        Ending::Refusal => Outcome::Refused,
        Ending::InvalidRequest | Ending::LateTimer => Outcome::Ignored,

        // The caller decides how much of a stream it wants.
        _ if caller_gave_up && response_has_begun => Outcome::Success,
        _ if caller_gave_up => Outcome::Abandoned,

        // Servers cut off clients that read slowly.
        _ if reader_is_slow => Outcome::Abandoned,
        // The server's timeout includes the upload. Ours restarts with each part.
        Ending::ReportedTimeout if upload.was_slow => Outcome::Abandoned,
        // Servers close the connection if they reject a long upload, and their response is often
        // lost.
        Ending::BrokenConnection if upload.is_long => Outcome::Abandoned,
        Ending::Unavailable => Outcome::Failure,
        _ if upload.is_stalled => Outcome::Abandoned,

        Ending::Timeout | Ending::ReportedTimeout => Outcome::TimedOut,
        _ => Outcome::Failure,
    }
}
