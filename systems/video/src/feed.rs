//! If `--feed` is set, each new video is posted to the `feed` service on behalf of its owner.

use std::time::Duration;

use common::Error;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use reqwest::{Client, Url};
use reqwest_middleware::{ClientBuilder, ClientWithMiddleware};
use serde_json::json;
use voussoir::breaker::{Backoff, Policy, Retry};
use voussoir::tower::PolicyLayer;

use crate::db::videos::Video;
use crate::options::Options;

pub(crate) struct Feed {
    client: ClientWithMiddleware,
    statuses: Url,
    token: String,
}

impl Feed {
    pub(crate) fn new(options: &Options) -> Result<Option<Self>, Error> {
        let (Some(url), Some(token)) = (&options.feed, &options.feed_token) else {
            return Ok(None);
        };
        if !["http", "https"].contains(&url.scheme()) {
            return Err(format!("invalid --feed {url}: expected http://HOST:PORT").into());
        }

        // The policy has no circuit breaker, because one call per video is too little traffic to
        // need one.
        let policy = Policy::builder()
            // Keep the timeout short, because the worker cannot transcode while it waits.
            .timeout(Duration::from_secs(10))
            // One quick retry is enough for a closed connection. Longer outages are covered by the
            // job queue's retries.
            .retry(
                Retry::new(Backoff::exponential(Duration::from_millis(200)).jitter())
                    .max_attempts(2),
            )
            .build()?;

        Ok(Some(Self {
            client: ClientBuilder::new(Client::builder().build()?)
                .with(PolicyLayer::new(policy))
                .build(),
            statuses: format!("{}/api/v1/statuses", url.as_str().trim_end_matches('/')).parse()?,
            token: token.clone(),
        }))
    }

    /// Posts a video to the feed. The request has an idempotency key, so the policy can safely
    /// retry this `POST` without creating a second post.
    pub(crate) async fn post(&self, video: &Video, origin: &str) -> reqwest_middleware::Result<()> {
        let Video { id, owner, title, .. } = video;
        let request = self.client.post(self.statuses.clone()).bearer_auth(&self.token);
        let response = request
            .header("act-for", owner.to_string())
            .header("idempotency-key", format!("video {id}"))
            .header(CONTENT_TYPE, "application/json")
            .body(json!({ "status": format!("{title} {origin}/?watch={id}") }).to_string())
            .send()
            .await?;

        // Give up on the post, but return `Ok`, so that the video is not marked as failed. Retrying
        // would not help, and the video is useful even without the post.
        if [StatusCode::NOT_FOUND, StatusCode::UNPROCESSABLE_ENTITY].contains(&response.status()) {
            tracing::warn!(%owner, %id, "no post: feed does not know the user or refuses the text");
            return Ok(());
        }
        response.error_for_status()?;
        Ok(())
    }
}
