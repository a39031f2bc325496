//! Design 10: each new video becomes a post in the system `feed`, on behalf of its owner.

use std::time::Duration;

use common::Error;
use http::StatusCode;
use reqwest::{Client, Url};
use serde_json::json;

use crate::db::videos::Video;
use crate::options::Options;

pub(crate) struct Feed {
    client: Client,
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

        Ok(Some(Self {
            client: Client::builder().timeout(Duration::from_secs(10)).build()?,
            statuses: format!("{}/api/v1/statuses", url.as_str().trim_end_matches('/')).parse()?,
            token: token.clone(),
        }))
    }

    /// Posts a video. An idempotency key keeps a retry from adding a second post.
    pub(crate) async fn post(&self, video: &Video, origin: &str) -> reqwest::Result<()> {
        let Video { id, owner, title, .. } = video;
        let request = self.client.post(self.statuses.clone()).bearer_auth(&self.token);
        let response = request
            .header("act-for", owner.to_string())
            .header("idempotency-key", format!("video {id}"))
            .json(&json!({ "status": format!("{title} {origin}/?watch={id}") }))
            .send()
            .await?;

        // Further attempts would not help, and the video is of use without the post.
        if [StatusCode::NOT_FOUND, StatusCode::UNPROCESSABLE_ENTITY].contains(&response.status()) {
            tracing::warn!(%owner, %id, "no post: feed does not know the user or refuses the text");
            return Ok(());
        }
        response.error_for_status().map(drop)
    }
}
