//! Mastodon's way of paging: `max_id`, `since_id`, `min_id`, `limit`, and the header `Link`.

use axum::Json;
use axum::extract::{FromRequest, Request};
use axum::response::{IntoResponse, Response};
use http::header::LINK;
use serde_json::Value;
use url::form_urlencoded::Serializer;

use super::caller::origin;
use super::params::Params;
use crate::error::{FeedError, Result};
use crate::tables::Window;

/// A request for a page of a list.
pub(super) struct Paging {
    pub(super) window: Window,
    pub(super) params: Params,
    url: String,
}

impl<S: Send + Sync> FromRequest<S> for Paging {
    type Rejection = FeedError;

    async fn from_request(request: Request, state: &S) -> Result<Self> {
        let url = origin(request.headers())? + request.uri().path();
        let params = Params::from_request(request, state).await?;
        let min_id = params.number("min_id")?;
        let window = Window {
            after: min_id.max(params.number("since_id")?).unwrap_or(0),
            before: params.number("max_id")?.unwrap_or(i64::MAX),
            // Clients ask for large pages, and expect the largest that the server allows.
            limit: params
                .number("limit")?
                .unwrap_or(20)
                .try_into()
                .unwrap_or(u16::MAX)
                .clamp(1, 80),
            is_forward: min_id.is_some(),
        };
        Ok(Self { window, params, url })
    }
}

impl Paging {
    /// Responds with the items of `ids`, and with links to the older and the newer ones.
    pub(super) fn respond(&self, ids: &[i64], items: Vec<Value>) -> Response {
        let links = ids.first().zip(ids.last()).map(|(&newest, &oldest)| {
            let (next, previous) = (self.link("max_id", oldest), self.link("min_id", newest));
            [(LINK, format!(r#"<{next}>; rel="next", <{previous}>; rel="prev""#))]
        });
        (links, Json(items)).into_response()
    }

    fn link(&self, bound: &str, id: i64) -> String {
        let is_kept = |name| !["max_id", "min_id", "since_id", "limit"].contains(&name);
        let mut query = Serializer::new(format!("limit={}&{bound}={id}", self.window.limit));
        query.extend_pairs(self.params.0.iter().filter(|(name, _)| is_kept(name)));
        format!("{}?{}", self.url, query.finish())
    }
}
