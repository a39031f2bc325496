//! Sends a push message through the system `notify` to each member who has not confirmed a message.
//!
//! The receipt decides, and not presence, because a phone that has lost its network still looks connected.

use std::time::Duration;

use common::jobs::{Attempt, JobError, Jobs, QueueOptions};
use common::{Error, Store, trace};
use futures_util::{StreamExt, stream};
use http::StatusCode;
use reqwest::{Client, Url};
use serde_json::{Value, json};

use crate::options::Options;
use crate::tables::members;
use crate::tables::messages::{self, Message, PushJob};

/// With the default pauses, the attempts cover an hour.
const ATTEMPTS: u32 = 16;

#[derive(Clone)]
pub(crate) struct Push {
    store: Store,
    client: Client,
    events: Url,
    token: String,
    delay: Duration,
}

impl Push {
    pub(crate) fn new(options: &Options, store: &Store) -> Result<Option<Self>, Error> {
        let (Some(url), Some(token)) = (&options.notify, &options.notify_token) else {
            return Ok(None);
        };
        if !["http", "https"].contains(&url.scheme()) {
            return Err(format!("invalid --notify {url}: expected http://HOST:PORT").into());
        }
        Ok(Some(Self {
            store: store.clone(),
            client: Client::builder().timeout(Duration::from_secs(10)).build()?,
            events: format!("{}/events", url.as_str().trim_end_matches('/')).parse()?,
            token: token.clone(),
            delay: options.notify_after,
        }))
    }

    /// Returns the time for the job of a new message.
    pub(crate) fn due(&self) -> i64 {
        common::time::now() + common::time::millis(self.delay)
    }

    pub(crate) fn spawn(self, jobs: &Jobs) {
        let options = QueueOptions { attempts: ATTEMPTS, ..QueueOptions::default() };
        jobs.spawn(options, move |job: PushJob, attempt| {
            let push = self.clone();
            trace::within(job.traceparent.clone(), async move { push.attempt(job, attempt).await })
        });
    }

    async fn attempt(
        &self,
        PushJob { id, seq, .. }: PushJob,
        job: Attempt,
    ) -> Result<(), JobError> {
        let message = messages::range(&self.store, &id, seq..=seq).await?.pop();
        let message = message.ok_or("the message does not exist")?;
        let mut members = members::all(&self.store, &id).await?;
        members.retain(|person, progress| progress.delivered < seq && *person != message.sender);
        let (people, data) = (members.len(), preview(&message));
        // A failure for one person must not keep the message from the others.
        let sends = stream::iter(members.into_keys()).map(|person| self.send(&job, person, &data));
        let results: Vec<_> = sends.buffer_unordered(8).collect().await;
        results.into_iter().collect::<Result<(), _>>()?;
        if people > 0 && trace::current().is_some() {
            tracing::info!(seq, people, "passed a message to notify");
        }
        Ok(())
    }

    async fn send(&self, job: &Attempt, person: String, data: &Value) -> reqwest::Result<()> {
        let mut request = self
            .client
            .post(self.events.clone())
            .bearer_auth(&self.token)
            .header("idempotency-key", format!("{} {person}", job.id()))
            .json(&json!({ "type": "message", "person": person, "data": data }));
        if let Some(traceparent) = trace::current() {
            request = request.header(trace::TRACEPARENT, traceparent);
        }
        let response = request.send().await?;
        if response.status() == StatusCode::NOT_FOUND {
            tracing::warn!(person, "no push message: notify does not know the person");
            return Ok(());
        }
        // Reading the body frees the connection for the next request.
        response.error_for_status()?.bytes().await.map(drop)
    }
}

fn preview(message: &Message) -> Value {
    let text = message.data["text"].as_str().filter(|text| !text.is_empty());
    json!({ "title": message.sender, "message": format!("{:.200}", text.unwrap_or("Sent an attachment.")) })
}
