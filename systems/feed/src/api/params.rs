//! The parameters of a request. Clients send them in the query, or in a body that is a form, JSON,
//! or multipart.

use std::str::FromStr;

use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Path, Request};
use http::header::CONTENT_TYPE;
use http::request::Parts;
use serde_json::{Map, Value};
use url::form_urlencoded;

use super::multipart::Form;
use crate::error::{FeedError, Result};

const MAX_VALUES: usize = 200;
const MAX_NAME: usize = 100;

/// Pairs of a name and a value. As in Mastodon, an empty value counts as missing, except in
/// `contains`.
#[derive(Default)]
pub(super) struct Params(Vec<(String, String)>);

impl<S: Send + Sync> FromRequest<S> for Params {
    type Rejection = FeedError;

    async fn from_request(request: Request, state: &S) -> Result<Self> {
        let mut params = Self::from_query(request.uri().query())?;
        let content_type = request.headers().get(CONTENT_TYPE).and_then(|it| it.to_str().ok());
        let content_type = content_type.unwrap_or_default().to_ascii_lowercase();

        if content_type.starts_with("multipart/") {
            let mut form = Form::new(request).await?;
            while let Some(mut field) = form.next_field().await? {
                // Reading without a limit is safe, because the server limits the size of the whole
                // body.
                let value = field.read(usize::MAX).await?;
                params.add(field.name(), &String::from_utf8_lossy(&value))?;
            }
            return Ok(params);
        }

        let body = Bytes::from_request(request, state).await.map_err(FeedError::unreadable_body)?;
        match body.trim_ascii().first() {
            None => {}
            // `curl -d` sends a form's `Content-Type` by default, so also treat a body that starts
            // with `{` as JSON.
            Some(&first) if first == b'{' || content_type.contains("json") => {
                params.add_json(&body)?;
            }
            Some(_) => params.add_form(&body)?,
        }

        Ok(params)
    }
}

impl Params {
    pub(super) fn from_query(query: Option<&str>) -> Result<Self> {
        let mut params = Self::default();
        params.add_form(query.unwrap_or_default().as_bytes())?;
        Ok(params)
    }

    fn add_form(&mut self, form: &[u8]) -> Result<()> {
        form_urlencoded::parse(form).try_for_each(|(name, value)| self.add(&name, &value))
    }

    fn add_json(&mut self, json: &[u8]) -> Result<()> {
        let fields: Map<String, Value> = serde_json::from_slice(json).map_err(|error| {
            FeedError::unreadable_body(format_args!("expected a JSON object ({error})"))
        })?;

        for (name, value) in fields {
            let values = if let Value::Array(values) = value { values } else { vec![value] };
            for value in values {
                match value {
                    Value::Null => {}
                    Value::String(string) => self.add(&name, &string)?,
                    other => self.add(&name, &other.to_string())?,
                }
            }
        }
        Ok(())
    }

    pub(super) fn add(&mut self, name: &str, value: &str) -> Result<()> {
        // Limit the length of names as well as the number of values. Each element of a JSON array
        // gets its own copy of the name, so a small body could otherwise take a lot of memory.
        if name.len() > MAX_NAME || self.0.len() == MAX_VALUES {
            return Err(FeedError::Invalid(format!(
                "A request can have at most {MAX_VALUES} values, \
                 with names of at most {MAX_NAME} bytes."
            )));
        }

        self.0.push((name.to_owned(), value.to_owned()));
        Ok(())
    }

    /// Returns whether the request names a parameter, even with an empty value.
    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.iter().any(|(key, _)| key == name)
    }

    /// Returns the non-empty values of `name`, `name[]`, and `name[…]`.
    pub(super) fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        let named = self.0.iter().filter(move |(key, _)| key.split('[').next() == Some(name));
        named.map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    }

    pub(super) fn get(&self, name: &'static str) -> Option<&str> {
        self.all(name).last()
    }

    /// Returns a text parameter, or an empty string if it is missing. Fails if the text is longer
    /// than `max` characters, or has control characters that `check_text` rejects.
    pub(super) fn text(&self, name: &'static str, max: usize) -> Result<&str> {
        check_text(name, self.get(name).unwrap_or_default(), max)
    }

    /// Returns a boolean parameter. As in Mastodon, every value is true except `0`, `f`, `false`,
    /// and `off`.
    pub(super) fn boolean(&self, name: &'static str) -> Option<bool> {
        let value = self.get(name)?;
        Some(!["0", "f", "false", "off"].iter().any(|no| value.eq_ignore_ascii_case(no)))
    }

    /// Returns a boolean whose default is false.
    pub(super) fn flag(&self, name: &'static str) -> bool {
        self.boolean(name).unwrap_or(false)
    }

    pub(super) fn number(&self, name: &'static str) -> Result<Option<i64>> {
        self.get(name).map(|text| parse_number(name, text)).transpose()
    }

    pub(super) fn numbers(&self, name: &'static str, max: usize) -> Result<Vec<i64>> {
        if self.all(name).count() > max {
            return Err(FeedError::invalid(name, format!("at most {max} ids")));
        }
        self.all(name).map(|text| parse_number(name, text)).collect()
    }

    /// Fails if the request has a non-empty value for one of `names`. Use this for the parameters
    /// of unsupported features, because ignoring those parameters would do something that the user
    /// did not intend.
    pub(super) fn reject(&self, names: &[&'static str]) -> Result<()> {
        match names.iter().find(|name| self.get(name).is_some()) {
            Some(name) => Err(unsupported(name)),
            None => Ok(()),
        }
    }
}

pub(super) fn unsupported(name: &str) -> FeedError {
    FeedError::Invalid(format!("This server does not support `{name}`."))
}

/// Checks that a text has at most `max` characters. Also rejects control characters other than line
/// breaks and tabs, because they could inject escape sequences into a reader's terminal.
pub(super) fn check_text<'a>(name: &str, text: &'a str, max: usize) -> Result<&'a str> {
    if text.chars().count() > max {
        return Err(FeedError::invalid(name, format!("at most {max} characters")));
    }
    if text.contains(|c: char| c.is_control() && !"\n\r\t".contains(c)) {
        return Err(FeedError::invalid(name, "no control characters"));
    }
    Ok(text)
}

fn parse_number(name: &str, text: &str) -> Result<i64> {
    let number = text.parse().ok().filter(|&number| number >= 0);
    number.ok_or_else(|| FeedError::invalid(name, "a number from 0 to 2^63 - 1"))
}

/// An extractor for the variable segment of a path, such as an id. A malformed segment gets 404,
/// because no such resource can exist.
pub(super) struct Segment<T>(pub(super) T);

impl<S: Send + Sync, T: FromStr> FromRequestParts<S> for Segment<T> {
    type Rejection = FeedError;

    async fn from_request_parts(request: &mut Parts, state: &S) -> Result<Self> {
        let segment = Path::<String>::from_request_parts(request, state).await.ok();
        // Keep control characters out of queries, because PostgreSQL fails on text that contains
        // NUL.
        let segment = segment.filter(|segment| !segment.contains(char::is_control));
        segment
            .and_then(|segment| segment.parse().ok())
            .map(Self)
            .ok_or(FeedError::NotFound("path"))
    }
}
