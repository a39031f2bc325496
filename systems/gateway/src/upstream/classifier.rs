//! Decides which results count against an upstream, and which ones are retried.

use std::error::Error;
use std::time::Duration;

use http::{HeaderMap, StatusCode};
use voussoir::breaker::ErrorClass;
use voussoir::tower::{Classify, DefaultClassifier, RequestError};

use crate::protocol::grpc::{self, code};
use crate::protocol::problem::{NoResponse, Problem};

/// Decides which responses and problems are failures of an upstream.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Classifier {
    /// For the balancer, which avoids upstreams with many failures.
    Balancer,
    /// For retries. Status 500 is not retried, because another upstream would probably return it
    /// too.
    Retry,
}

impl Classify for Classifier {
    fn response(&self, status: StatusCode, headers: &HeaderMap) -> Option<ErrorClass> {
        let failed = match self {
            // Status 200 can carry a gRPC error. Do not count `RESOURCE_EXHAUSTED` against the
            // upstream: like status 429, it usually concerns only one client's quota.
            Self::Balancer if status == StatusCode::OK => {
                let class = DefaultClassifier.response(status, headers);
                return class.filter(|_| grpc::status(headers) != Some(code::RESOURCE_EXHAUSTED));
            }
            Self::Balancer => status.is_server_error(),
            Self::Retry if status == StatusCode::OK => {
                grpc::status(headers) == Some(code::UNAVAILABLE)
            }
            Self::Retry => matches!(status.as_u16(), 502..=504),
        };

        failed.then_some(ErrorClass::Transient)
    }

    fn error(&self, error: &(dyn Error + 'static)) -> ErrorClass {
        let error: Option<&NoResponse> = match error.downcast_ref::<RequestError>() {
            Some(error) => error.downcast_ref(),
            _ => error.downcast_ref(),
        };

        // A dead pooled connection says nothing about the server's health. Report it as
        // `Permanent`, which the balancer does not count as a failure.
        if matches!(self, Self::Balancer) && error.is_some_and(|error| error.is_stale) {
            return ErrorClass::Permanent;
        }

        match error.map(|error| error.problem) {
            Some(Problem::ConnectFailed | Problem::ConnectTimeout) => ErrorClass::Unsent,
            Some(Problem::ResponseTimeout) => ErrorClass::TimedOut,
            Some(Problem::BadResponse) => ErrorClass::Transient,
            Some(Problem::Unprocessed) => ErrorClass::Refused { retry_after: None },
            // Any other error, such as an invalid or unreadable request, is neither retried nor
            // counted against the upstream.
            _ => ErrorClass::Permanent,
        }
    }

    /// Ignores `Retry-After`, so that an upstream cannot make the gateway hold a request for a long
    /// time. If the response reaches the client, the client can decide whether to wait.
    fn retry_after(&self, _: StatusCode, _: &HeaderMap) -> Option<Duration> {
        None
    }
}
