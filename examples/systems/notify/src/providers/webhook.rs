//! Sends a message as a signed HTTP request.

use common::Error;
use common::time::now;
use common::trace::TRACEPARENT;
use http::header::CONTENT_TYPE;
use reqwest::{Client, Url, redirect};

use super::error::SendError;
use super::signature::Secret;
use crate::delivery::Delivery;

pub(super) struct Webhook {
    client: Client,
    url: Url,
    secret: Secret,
}

impl Webhook {
    pub(super) fn new(url: &str, secret: Secret) -> Result<Self, Error> {
        // A redirect can turn the POST into a GET, whose success would mean nothing.
        let client = Client::builder().redirect(redirect::Policy::none()).build()?;
        Ok(Self { client, url: url.parse()?, secret })
    }

    pub(super) async fn send(&self, delivery: &Delivery, to: &str) -> Result<(), SendError> {
        let mut body = serde_json::json!(delivery);
        body["to"] = to.into();
        let (body, time) = (body.to_string(), now() / 1000);
        let mut request = self
            .client
            .post(self.url.clone())
            .header(CONTENT_TYPE, "application/json")
            .header("webhook-id", &delivery.id)
            .header("webhook-timestamp", time)
            .header("webhook-signature", self.secret.sign(&delivery.id, time, body.as_bytes()));
        if let Some(trace) = &delivery.trace {
            request = request.header(TRACEPARENT, trace);
        }
        let status = request.body(body).send().await.map_err(failed)?.status();
        match status.as_u16() {
            200..300 => Ok(()),
            422 => Err(SendError::UnknownAddress),
            400 | 413 | 429 => Err(SendError::Declined(status.to_string())),
            _ => Err(SendError::Failed(status.to_string())),
        }
    }
}

/// Returns the root cause, without the URL, which may contain a key.
fn failed(error: reqwest::Error) -> SendError {
    let mut cause: &dyn std::error::Error = &error.without_url();
    while let Some(source) = cause.source() {
        cause = source;
    }
    SendError::Failed(cause.to_string())
}
