//! The query parameters of Shlink's API. A handler that returns a paged list or deletes visits
//! takes the parameters that it knows. Any that are left cause an error, so that an unknown filter
//! is not silently ignored.

use std::fmt::Display;
use std::str::FromStr;

use axum::Json;
use axum::extract::FromRequestParts;
use common::Problem;
use http::request::Parts;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::api::caller::Caller;
use crate::api::validate::at_most;
use crate::db::{Page, Scope};
use crate::error::{Result, invalid};

/// The maximum number of rows on a page. This is the page size with which Shlink's web interface
/// requests visits.
pub(super) const MAX_PAGE: i64 = 5_000;

pub(super) struct Parameters(Vec<(String, String)>);

impl<S: Sync> FromRequestParts<S> for Parameters {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        // Replace NUL characters with spaces, because PostgreSQL rejects text that contains NUL.
        let query = parts.uri.query().unwrap_or_default().replace("%00", "+");
        let pairs = url::form_urlencoded::parse(query.as_bytes()).into_owned();
        let pairs: Vec<_> = pairs.filter(|(_, value)| !value.is_empty()).collect();

        at_most(100, pairs.len(), "parameters")?;
        Ok(Self(pairs))
    }
}

impl Parameters {
    pub(super) fn take_all(&mut self, name: &str) -> Vec<String> {
        self.0.extract_if(.., |(key, _)| key == name).map(|(_, value)| value).collect()
    }

    pub(super) fn take<T: FromStr<Err: Display>>(&mut self, name: &str) -> Result<Option<T>> {
        let Some(value) = self.take_all(name).pop() else { return Ok(None) };
        let parsed = value.parse();
        parsed.map(Some).map_err(|error| invalid(format!("Invalid {name} `{value}`: {error}.")))
    }

    /// Removes and returns the filters that apply to both links and visits: the domain and the date
    /// range.
    pub(super) fn take_scope(&mut self, caller: &Caller) -> Result<Scope> {
        let domain = self.take::<String>("domain")?;
        Ok(Scope {
            since: self.take("startDate")?.map(Timestamp::as_millisecond),
            // Add 999 ms, because clients send whole seconds, and expect the range to include the
            // whole second that `endDate` names.
            until: self.take("endDate")?.map(|end: Timestamp| end.as_millisecond() + 999),
            domain: domain.map(|name| caller.domain(&name)).transpose()?,
        })
    }

    /// Takes the paging parameters, and fails if any other parameter is left. A page size below 1
    /// asks for as many rows as possible.
    pub(super) fn into_page(mut self, default_size: i64) -> Result<Page> {
        let number = self.take::<u32>("page")?.unwrap_or(1).max(1).into();
        let size = self.take("itemsPerPage")?.unwrap_or(default_size);
        let size = if size < 1 { MAX_PAGE } else { size.min(MAX_PAGE) };

        self.reject_rest()?;
        Ok(Page { size, number })
    }

    /// Fails if any parameter has not been taken.
    pub(super) fn reject_rest(self) -> Result<()> {
        if let Some((name, _)) = self.0.first() {
            return Err(invalid(format!("The parameter `{name}` is not supported.")));
        }
        Ok(())
    }
}

/// Builds the JSON response for one page of a list. `total` is the number of rows on all pages.
pub(super) fn paginated(
    name: &str,
    rows: impl Iterator<Item = Value>,
    page: Page,
    total: i64,
) -> Json<Value> {
    let pagination = json!({
        "currentPage": page.number,
        "pagesCount": (total + page.size - 1) / page.size,
        "itemsPerPage": page.size,
        "totalItems": total,
    });
    Json(json!({ name: { "data": rows.collect::<Value>(), "pagination": pagination } }))
}
