//! The parameters of lists. A list takes those that it knows and refuses the rest, so no filter is ignored.

use std::fmt::Display;
use std::str::FromStr;

use axum::Json;
use axum::extract::FromRequestParts;
use common::Problem;
use http::request::Parts;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::error::Answer;
use crate::app::Context;
use crate::check::{at_most, invalid};
use crate::tables::reports::Filter;

/// The most rows on a page. Shlink's web interface asks for this many visits.
pub(super) const MAX_PAGE: i64 = 5_000;

pub(super) struct Parameters(Vec<(String, String)>);

impl<S: Sync> FromRequestParts<S> for Parameters {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Answer<Self> {
        // PostgreSQL refuses this character.
        let query = parts.uri.query().unwrap_or_default().replace("%00", "+");
        let pairs = url::form_urlencoded::parse(query.as_bytes()).into_owned();
        let pairs: Vec<_> = pairs.filter(|(_, value)| !value.is_empty()).collect();
        at_most(100, pairs.len(), "parameters").map(|()| Self(pairs))
    }
}

impl Parameters {
    pub(super) fn take_all(&mut self, name: &str) -> Vec<String> {
        self.0.extract_if(.., |(key, _)| key == name).map(|(_, value)| value).collect()
    }

    pub(super) fn take<T: FromStr<Err: Display>>(&mut self, name: &str) -> Answer<Option<T>> {
        let Some(value) = self.take_all(name).pop() else { return Ok(None) };
        value
            .parse()
            .map(Some)
            .map_err(|error| invalid(format!("Invalid {name} `{value}`: {error}.")))
    }

    /// Adds the conditions that links and visits share. `time` is the column with their time.
    pub(super) fn narrow(
        &mut self,
        context: &Context,
        mut filter: Filter,
        time: &str,
    ) -> Answer<Filter> {
        for (name, relation) in [("startDate", ">="), ("endDate", "- 999 <=")] {
            // Clients send whole seconds, so the end includes its last second.
            if let Some(date) = self.take::<Timestamp>(name)? {
                filter = filter.and_sql(&format!("{time} {relation} {}", date.as_millisecond()));
            }
        }
        if let Some(domain) = self.take::<String>("domain")? {
            filter = filter.and("domain = ?", context.domain(&domain)?);
        }
        Ok(filter)
    }

    /// Takes the last parameters. A negative size asks for as many rows as possible.
    pub(super) fn page(mut self, default_size: i64) -> Answer<Pagination> {
        let number = self.take::<u32>("page")?.unwrap_or(1).max(1).into();
        let size = self.take("itemsPerPage")?.unwrap_or(default_size);
        let size = if size < 1 { MAX_PAGE } else { size.min(MAX_PAGE) };
        match self.0.first() {
            Some((name, _)) => Err(invalid(format!("The parameter `{name}` is not supported."))),
            None => Ok(Pagination { number, size }),
        }
    }
}

/// The part of a list that a client has asked for.
pub(super) struct Pagination {
    number: i64,
    size: i64,
}

impl Pagination {
    /// Returns the end of the statement that reads the page.
    pub(super) fn limit(&self) -> String {
        format!("limit {} offset {}", self.size, (self.number - 1) * self.size)
    }

    pub(super) fn answer(
        &self,
        name: &str,
        rows: impl Iterator<Item = Value>,
        total: i64,
    ) -> Json<Value> {
        let pagination = json!({
            "currentPage": self.number,
            "pagesCount": (total + self.size - 1) / self.size,
            "itemsPerPage": self.size,
            "totalItems": total,
        });
        Json(json!({ name: { "data": rows.collect::<Value>(), "pagination": pagination } }))
    }
}
