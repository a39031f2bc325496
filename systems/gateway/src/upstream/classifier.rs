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
    /// For retries. Another upstream would probably respond with status 500, too.
    Retry,
}

impl Classify for Classifier {
    fn response(&self, status: StatusCode, headers: &HeaderMap) -> Option<ErrorClass> {
        let failed = match self {
            // gRPC errors have status 200. Like status 429, an exhausted quota concerns only its client.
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

        // A stale connection says nothing about its server, and the balancer ignores this class.
        if matches!(self, Self::Balancer) && error.is_some_and(|error| error.is_stale) {
            return ErrorClass::Permanent;
        }

        match error.map(|error| error.problem) {
            Some(Problem::ConnectFailed | Problem::ConnectTimeout) => ErrorClass::Unsent,
            Some(Problem::ResponseTimeout) => ErrorClass::TimedOut,
            Some(Problem::BadResponse) => ErrorClass::Transient,
            Some(Problem::Unprocessed) => ErrorClass::Refused { retry_after: None },
            // The client is at fault, or there is no upstream.
            _ => ErrorClass::Permanent,
        }
    }

    /// The client gets the header and decides, so that the gateway holds no request for as long as an upstream likes.
    fn retry_after(&self, _: StatusCode, _: &HeaderMap) -> Option<Duration> {
        None
    }
}
