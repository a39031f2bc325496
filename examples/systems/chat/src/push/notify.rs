//! The client of the system `notify`. The job queue does the retries, so the policy has only a timeout and a circuit
//! breaker.

use std::time::Duration;

use common::jobs::JobError;
use common::{Error, metrics, trace};
use http::StatusCode;
use http::header::RETRY_AFTER;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use reqwest::{Client, Url};
use serde_json::json;
use voussoir::breaker::{AttemptError, CircuitBreaker, ErrorClass, Policy, observe};

use crate::ids::UserName;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The bounds for the time that a job is postponed. The lower one keeps a long queue from spinning during an outage.
const MIN_POSTPONE: Duration = Duration::from_secs(5);
const MAX_POSTPONE: Duration = Duration::from_mins(5);

pub(super) struct Notification<'a> {
    pub(super) user: &'a UserName,
    /// The idempotency key.
    pub(super) key: String,
    pub(super) title: String,
    pub(super) text: String,
}

pub(super) struct Notify {
    client: Client,
    events: Url,
    token: String,
    policy: Policy,
    outcomes: Family<[(&'static str, &'static str); 1], Counter>,
}

/// A request that has failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot pass a push message to notify: {cause}")]
struct Failure {
    cause: reqwest::Error,
    retry_after: Option<Duration>,
}

impl Notify {
    pub(super) fn new(url: &Url, token: &str, registry: &mut Registry) -> Result<Self, Error> {
        if !["http", "https"].contains(&url.scheme()) {
            return Err(format!("invalid --notify {url}: expected http://HOST:PORT").into());
        }

        let breaker = CircuitBreaker::builder().observer(observe::tracing("notify"));
        Ok(Self {
            client: Client::builder().build()?,
            events: format!("{}/events", url.as_str().trim_end_matches('/')).parse()?,
            token: token.to_owned(),
            policy: Policy::builder().timeout(TIMEOUT).breaker(breaker).build()?,
            outcomes: metrics::register(registry, "pushes", "Calls of notify by outcome"),
        })
    }

    pub(super) async fn send(&self, notification: Notification<'_>) -> Result<(), JobError> {
        let call = Box::pin(self.post(&notification));
        let Err(error) = self.policy.call_once_async_with(call, Failure::class).await else {
            self.count("accepted");
            if trace::current().is_some() {
                tracing::info!(user = %notification.user, "passed a push message to notify");
            }
            return Ok(());
        };

        // Neither an open breaker nor `Retry-After` says anything about this job, so they cost it no attempt.
        if let Some(wait) = error.retry_after() {
            self.count("postponed");
            return Err(JobError::postpone(wait.clamp(MIN_POSTPONE, MAX_POSTPONE)));
        }

        match error.cause {
            AttemptError::Inner(failure) if failure.status() == Some(StatusCode::NOT_FOUND) => {
                self.count("unknown_user");
                tracing::warn!(user = %notification.user, "notify does not know the user");
                Ok(())
            }
            AttemptError::Inner(failure) if failure.class() == ErrorClass::Permanent => {
                self.count("rejected");
                Err(JobError::permanent(failure))
            }
            cause => {
                self.count("failed");
                Err(cause.into())
            }
        }
    }

    async fn post(&self, notification: &Notification<'_>) -> Result<(), Failure> {
        let Notification { user, key, title, text } = notification;
        let data = json!({ "title": title, "message": text });
        let mut request = self
            .client
            .post(self.events.clone())
            .bearer_auth(&self.token)
            .header("idempotency-key", key)
            .json(&json!({ "type": "message", "person": user, "data": data }));
        if let Some(traceparent) = trace::current() {
            request = request.header(trace::TRACEPARENT, traceparent);
        }

        let response =
            request.send().await.map_err(|cause| Failure { cause, retry_after: None })?;
        let seconds =
            response.headers().get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok());
        let failure = |cause| Failure { cause, retry_after: seconds.map(Duration::from_secs) };

        // Reading the body frees the connection for the next request.
        response.error_for_status().map_err(failure)?.bytes().await.map(drop).map_err(failure)
    }

    fn count(&self, outcome: &'static str) {
        self.outcomes.get_or_create(&[("outcome", outcome)]).inc();
    }
}

impl Failure {
    fn status(&self) -> Option<StatusCode> {
        self.cause.status()
    }

    /// An error about one user or one message is permanent, so it cannot open the breaker for all.
    fn class(&self) -> ErrorClass {
        match (self.status().map(|status| status.as_u16()), self.retry_after) {
            (Some(503), Some(retry_after)) => ErrorClass::Unavailable { retry_after },
            (Some(429 | 503), retry_after) => ErrorClass::Refused { retry_after },
            (Some(400 | 404 | 413 | 422), _) => ErrorClass::Permanent,
            _ => ErrorClass::Transient,
        }
    }
}
