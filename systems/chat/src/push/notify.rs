//! The client for the `notify` service. The job queue does the retries, so the policy has only a
//! timeout and a circuit breaker.

use std::time::Duration;

use common::jobs::JobError;
use common::{Error, metrics, trace};
use http::StatusCode;
use http::header::CONTENT_TYPE;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use reqwest::{Client, Response, Url};
use reqwest_middleware::{ClientBuilder, ClientWithMiddleware};
use serde::Deserialize;
use serde_json::json;
use voussoir::breaker::{CircuitBreaker, ErrorClass, Policy, observe};
use voussoir::tower::{Classify, DefaultClassifier, PolicyLayer, RequestError};

use crate::ids::UserName;

/// The timeout for the response headers, and also for a stalled body. Even both waits together fit
/// into a job's time limit of 30 s.
const TIMEOUT: Duration = Duration::from_secs(10);

/// `notify` reports both of these errors with status 404, so we tell them apart by their problem
/// types.
const UNKNOWN_USER: &str = "urn:voussoir:notify:unknown-person";
const MISSING_TEMPLATE: &str = "urn:voussoir:notify:unknown-type";

/// The bounds for how long a job is postponed. The minimum keeps the workers from spinning through
/// a long queue during an outage.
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
    client: ClientWithMiddleware,
    events: Url,
    token: String,
    outcomes: Family<[(&'static str, &'static str); 1], Counter>,
}

/// The body of an error response (RFC 9457).
#[derive(Default, Deserialize)]
#[serde(default)]
struct Problem {
    #[serde(rename = "type")]
    kind: String,
    detail: String,
}

impl Notify {
    pub(super) fn new(url: &Url, token: &str, registry: &mut Registry) -> Result<Self, Error> {
        if !["http", "https"].contains(&url.scheme()) {
            return Err(format!("invalid --notify {url}: expected http://HOST:PORT").into());
        }

        // Keep the breaker's default settings, with which it opens only while no call succeeds.
        // That way, errors for one recipient do not stop the push messages for everybody else.
        let breaker = CircuitBreaker::builder().observer(observe::tracing("notify"));
        let policy = Policy::builder().timeout(TIMEOUT).breaker(breaker).build()?;
        let layer = PolicyLayer::new(policy).body_timeout(TIMEOUT);

        Ok(Self {
            client: ClientBuilder::new(Client::builder().build()?).with(layer).build(),
            events: format!("{}/events", url.as_str().trim_end_matches('/')).parse()?,
            token: token.to_owned(),
            outcomes: metrics::register(registry, "pushes", "Calls of notify by outcome"),
        })
    }

    pub(super) async fn send(&self, notification: Notification<'_>) -> Result<(), JobError> {
        let response = self.post(&notification).await.map_err(|error| self.unanswered(error))?;
        let status = response.status();
        let class = DefaultClassifier.response(status, response.headers());
        // Read the body even after a success, so that the connection can be reused.
        let Problem { kind, detail } = response.json().await.unwrap_or_default();

        if status.is_success() {
            self.count("accepted");
            if trace::current().is_some() {
                tracing::info!(user = %notification.user, "passed a push message to notify");
            }
            return Ok(());
        }
        if let Some(wait) = class.and_then(ErrorClass::retry_after) {
            return Err(self.postpone(wait));
        }

        let error = format!("notify has answered a push message with {status}: {detail:.200}");
        match (status, kind.as_str()) {
            (_, UNKNOWN_USER) => {
                self.count("unknown_user");
                tracing::warn!(user = %notification.user, "notify does not know the user");
                Ok(())
            }
            // Make the job a dead letter, which an operator can replay after adding the template.
            (_, MISSING_TEMPLATE) => {
                self.count("missing_template");
                Err(JobError::permanent("notify has no template for the type `message`"))
            }
            (
                StatusCode::BAD_REQUEST
                | StatusCode::PAYLOAD_TOO_LARGE
                | StatusCode::UNPROCESSABLE_ENTITY,
                _,
            ) => {
                self.count("rejected");
                Err(JobError::permanent(error))
            }
            _ => {
                self.count("failed");
                Err(error.into())
            }
        }
    }

    async fn post(&self, notification: &Notification<'_>) -> reqwest_middleware::Result<Response> {
        let Notification { user, key, title, text } = notification;
        let data = json!({ "title": title, "message": text });
        let mut request = self
            .client
            .post(self.events.clone())
            .bearer_auth(&self.token)
            .header("idempotency-key", key)
            .header(CONTENT_TYPE, "application/json")
            .body(json!({ "type": "message", "person": user, "data": data }).to_string());
        if let Some(traceparent) = trace::current() {
            request = request.header(trace::TRACEPARENT, traceparent);
        }

        request.send().await
    }

    fn unanswered(&self, error: reqwest_middleware::Error) -> JobError {
        if let reqwest_middleware::Error::Middleware(error) = &error
            && let Some(wait) = error.downcast_ref::<RequestError>().and_then(|it| it.retry_after())
        {
            return self.postpone(wait);
        }

        self.count("failed");
        error.into()
    }

    /// Postpones the job without using up one of its attempts, because neither an open breaker nor
    /// a `Retry-After` header means that anything is wrong with this job.
    fn postpone(&self, wait: Duration) -> JobError {
        self.count("postponed");
        JobError::postpone(wait.clamp(MIN_POSTPONE, MAX_POSTPONE))
    }

    fn count(&self, outcome: &'static str) {
        self.outcomes.get_or_create(&[("outcome", outcome)]).inc();
    }
}
