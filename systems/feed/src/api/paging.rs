//! Mastodon's pagination: `max_id`, `since_id`, `min_id`, `limit`, and the header `Link`.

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

/// A query reads and drops all rows before its offset.
const MAX_OFFSET: u16 = 10_000;

/// A list ends early at this size, which 600 typical posts would reach. A post full of links can be 100 times as large
/// as a typical one, so a bound on the number of posts does not bound the memory of a response.
const MAX_LIST_BYTES: usize = 1 << 20;

/// The JSON of most posts is smaller.
const USUAL_BYTES: usize = 4 << 10;

/// A request for a page of a list. Pages of posts have 20 items by default, and the others 40.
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

        // Both are lower bounds. `min_id` asks for the items just after it, and `since_id` for the newest ones.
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
    /// The items must be in the order of reading, so that a list that ends early leaves no gap after the client's
    /// cursor. An item without an entity has just been deleted.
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

/// Clients ask for large pages, and expect the largest that the server allows.
fn limit(params: &Params, default: u16) -> Result<u16> {
    let Some(limit) = params.number("limit")? else { return Ok(default) };
    Ok(u16::try_from(limit).unwrap_or(MAX_LIMIT).clamp(1, MAX_LIMIT))
}

/// A JSON array of bounded size.
#[derive(Serialize)]
pub(super) struct List(pub(super) Vec<Box<RawValue>>);

impl List {
    /// Takes entities until the list is full, and creates no further one.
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

    /// Takes all entities of typical size, and large ones until they have used up the bound. It is for a list that has
    /// no next page, in which a few large posts must not hide all others.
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
