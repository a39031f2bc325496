//! Mastodon's pagination: `max_id`, `since_id`, `min_id`, `limit`, and the `Link` header.

use axum::Json;
use axum::extract::{FromRequest, Request};
use axum::response::{IntoResponse, Response};
use http::Uri;
use http::header::LINK;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use url::form_urlencoded;

use super::access::origin;
use super::params::Params;
use crate::db::users::Range;
use crate::error::{FeedError, Result};
use crate::ids::{Cursor, Window};

const MAX_LIMIT: u16 = 80;

/// The largest allowed `offset`. A query has to read and discard all rows before its offset, so
/// large offsets are expensive.
const MAX_OFFSET: u16 = 10_000;

/// The JSON size, in bytes, at which a list is cut off. It is enough for 600 typical posts.
/// Limiting the number of posts is not enough to bound a response's memory, because a post full of
/// links can be 100 times as large as a typical one.
const MAX_LIST_BYTES: usize = 1 << 20;

/// The size up to which a post's JSON counts as typical. Most posts are smaller.
const USUAL_BYTES: usize = 4 << 10;

/// A request for one page of a list. By default, a page has 20 items for lists of posts, and 40 for
/// other lists.
pub(super) struct Paging<const DEFAULT_LIMIT: u16 = 20> {
    pub(super) window: Window,
    pub(super) params: Params,
    origin: String,
    uri: Uri,
}

impl<S: Send + Sync, const DEFAULT_LIMIT: u16> FromRequest<S> for Paging<DEFAULT_LIMIT> {
    type Rejection = FeedError;

    async fn from_request(request: Request, state: &S) -> Result<Self> {
        let origin = origin(request.headers())?;
        let uri = request.uri().clone();
        let params = Params::from_request(request, state).await?;

        // `min_id` and `since_id` are both lower bounds. `min_id` asks for the oldest items above
        // the bound, while `since_id` asks for the newest.
        let min_id = params.number("min_id")?;
        let window = Window {
            after: Cursor(min_id.max(params.number("since_id")?).unwrap_or(0)),
            before: Cursor(params.number("max_id")?.unwrap_or(i64::MAX)),
            limit: limit(&params, DEFAULT_LIMIT)?,
            is_forward: min_id.is_some(),
        };
        Ok(Self { window, params, origin, uri })
    }
}

impl<const DEFAULT_LIMIT: u16> Paging<DEFAULT_LIMIT> {
    /// Responds with the newest item first, and with links to the older and the newer ones.
    ///
    /// Pass the items in the order in which the query read them, starting at the client's cursor,
    /// so that cutting off a large page leaves no gap. Items whose entity is `None` have just been
    /// deleted, and are skipped.
    pub(super) fn respond(&self, items: impl Iterator<Item = (Cursor, Option<Value>)>) -> Response {
        let mut cursors = Vec::new();
        let mut list = List::of(items.filter_map(|(cursor, entity)| {
            cursors.push(cursor);
            entity
        }));
        if self.window.is_forward {
            list.0.reverse();
        }

        let links = cursors.iter().min().zip(cursors.iter().max()).map(|(&oldest, &newest)| {
            let next = self.link("max_id", oldest);
            let previous = self.link("min_id", newest);
            [(LINK, format!(r#"<{next}>; rel="next", <{previous}>; rel="prev""#).into_bytes())]
        });
        (links, Json(list)).into_response()
    }

    fn link(&self, bound: &str, cursor: Cursor) -> String {
        let filters = form_urlencoded::parse(self.uri.query().unwrap_or_default().as_bytes())
            .filter(|(name, _)| !["max_id", "min_id", "since_id", "limit"].contains(&&**name));

        let start = format!("limit={}&{bound}={cursor}", self.window.limit);
        let query = form_urlencoded::Serializer::new(start).extend_pairs(filters).finish();
        format!("{}{}?{query}", self.origin, self.uri.path())
    }
}

/// Reads `offset` and `limit`.
pub(super) fn range(params: &Params, default_limit: u16) -> Result<Range> {
    let offset = u16::try_from(params.number("offset")?.unwrap_or(0)).ok();
    let offset = offset.filter(|&offset| offset <= MAX_OFFSET);
    let offset =
        offset.ok_or_else(|| FeedError::invalid("offset", format!("at most {MAX_OFFSET}")))?;
    Ok(Range { offset, limit: limit(params, default_limit)? })
}

/// Reads `limit`, and clamps it instead of rejecting it, because clients ask for large pages and
/// expect to get the largest one that the server allows.
fn limit(params: &Params, default: u16) -> Result<u16> {
    let Some(limit) = params.number("limit")? else { return Ok(default) };
    Ok(u16::try_from(limit).unwrap_or(MAX_LIMIT).clamp(1, MAX_LIMIT))
}

/// A JSON array of bounded size.
#[derive(Serialize)]
pub(super) struct List(pub(super) Vec<Box<RawValue>>);

impl List {
    /// Collects entities until the list reaches its size limit, and leaves the rest of the iterator
    /// unevaluated.
    pub(super) fn of(entities: impl Iterator<Item = Value>) -> Self {
        let mut list = Vec::new();
        let mut bytes = 0;

        for entity in entities {
            let json = serialize(&entity);
            bytes += json.get().len();
            list.push(json);
            if bytes >= MAX_LIST_BYTES {
                break;
            }
        }
        Self(list)
    }

    /// Collects all entities of typical size, but large ones only until they add up to the size
    /// limit. Use this for a list that has no next page, where a few large posts must not crowd out
    /// all the others.
    pub(super) fn without_excess(entities: impl Iterator<Item = Value>) -> Self {
        let mut large_bytes = 0;
        let fitting = entities.map(|entity| serialize(&entity)).filter(|json| {
            let is_usual = json.get().len() <= USUAL_BYTES;
            if !is_usual {
                large_bytes += json.get().len();
            }
            is_usual || large_bytes <= MAX_LIST_BYTES
        });
        Self(fitting.collect())
    }
}

fn serialize(entity: &Value) -> Box<RawValue> {
    to_raw_value(entity).expect("a `Value` is valid JSON")
}
