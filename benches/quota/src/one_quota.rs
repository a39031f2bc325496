//! The classifier from the guide's chapter "Call an API with a quota". A test checks that the
//! chapter shows exactly this code.

use std::error::Error;
use std::time::Duration;

use reqwest::StatusCode;
use reqwest::header::HeaderMap;
use voussoir::breaker::ErrorClass;
use voussoir::tower::{Classify, DefaultClassifier};

/// Classifies the responses of an API that has one quota for all calls.
pub(crate) struct OneQuota {
    /// The status with which the API refuses the calls above its quota.
    pub(crate) status: StatusCode,
    /// How long to pause if the API does not say.
    pub(crate) wait: Duration,
}

impl Classify for OneQuota {
    fn response(&self, status: StatusCode, headers: &HeaderMap) -> Option<ErrorClass> {
        if status != self.status {
            return DefaultClassifier.response(status, headers);
        }

        let wait = self.retry_after(status, headers).unwrap_or(self.wait);
        Some(ErrorClass::Refused { retry_after: Some(wait) })
    }

    fn error(&self, error: &(dyn Error + 'static)) -> ErrorClass {
        DefaultClassifier.error(error)
    }
}
