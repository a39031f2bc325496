//! The parameters of a request. Clients send them in the query, as a form, or as JSON.

use axum::body::Bytes;
use axum::extract::{FromRequest, Request};
use http::{StatusCode, header::CONTENT_TYPE};
use serde_json::{Map, Value};
use url::form_urlencoded;

use crate::error::{FeedError, Result};

pub(super) const MAX_BODY: usize = 64 << 10;
const MAX_VALUES: usize = 200;
const MAX_NAME: usize = 100;

pub(super) struct Params(pub(super) Vec<(String, String)>);

impl<S: Send + Sync> FromRequest<S> for Params {
    type Rejection = FeedError;

    async fn from_request(request: Request, state: &S) -> Result<Self> {
        let unreadable = |status, reason: &str| {
            let expected =
                format!("expected JSON or a URL-encoded form of at most {MAX_BODY} bytes");
            FeedError::Unreadable(status, format!("The body is not valid ({reason}): {expected}."))
        };
        let content_type =
            request.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let content_type = content_type.unwrap_or_default().to_ascii_lowercase();
        if content_type.starts_with("multipart/") {
            return Err(unreadable(StatusCode::UNSUPPORTED_MEDIA_TYPE, "multipart"));
        }
        let query = request.uri().query().unwrap_or_default();
        let mut pairs: Vec<_> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let body = Bytes::from_request(request, state).await;
        let body = body.map_err(|error| unreadable(error.status(), &error.body_text()))?;
        // `curl -d` calls its JSON a form.
        if body
            .trim_ascii()
            .first()
            .is_some_and(|&first| first == b'{' || content_type.contains("json"))
        {
            let fields = serde_json::from_slice(&body);
            pairs.extend(flatten(
                fields.map_err(|error| unreadable(StatusCode::BAD_REQUEST, &error.to_string()))?,
            )?);
        } else {
            pairs.extend(form_urlencoded::parse(&body).into_owned());
        }
        Ok(Self(pairs))
    }
}

/// Converts JSON to the pairs of a form.
fn flatten(fields: Map<String, Value>) -> Result<Vec<(String, String)>> {
    let mut pairs = Vec::new();
    for (name, value) in fields {
        let values = if let Value::Array(values) = value { values } else { vec![value] };
        // Each value gets a copy of the name, so a small body could need much memory.
        if name.len() > MAX_NAME || pairs.len() + values.len() > MAX_VALUES {
            return Err(FeedError::Invalid(format!(
                "The body can have at most {MAX_VALUES} values, with names of at most {MAX_NAME} bytes."
            )));
        }
        for value in values.iter().filter(|value| !value.is_null()) {
            pairs.push((
                name.clone(),
                value.as_str().map_or_else(|| value.to_string(), String::from),
            ));
        }
    }
    Ok(pairs)
}

impl Params {
    /// Returns the values of `name`, `name[]`, and `name[…]` that are not empty.
    pub(super) fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        let named = self.0.iter().filter(move |(key, _)| key.split('[').next() == Some(name));
        named.map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    }

    pub(super) fn get(&self, name: &'static str) -> Option<&str> {
        self.all(name).last()
    }

    /// Returns a text of at most `max` characters. A missing text is empty.
    pub(super) fn text(&self, name: &'static str, max: usize) -> Result<&str> {
        check_text(name, self.get(name).unwrap_or_default(), max)
    }

    pub(super) fn flag(&self, name: &'static str) -> Result<bool> {
        match self.get(name).map(str::to_ascii_lowercase).as_deref() {
            None | Some("0" | "false" | "off") => Ok(false),
            Some("1" | "true" | "on") => Ok(true),
            Some(_) => Err(FeedError::invalid(name, "true or false")),
        }
    }

    pub(super) fn number(&self, name: &'static str) -> Result<Option<i64>> {
        self.get(name).map(|text| parse_number(name, text)).transpose()
    }

    pub(super) fn ids(&self, name: &'static str, max: usize) -> Result<Vec<i64>> {
        if self.all(name).count() > max {
            return Err(FeedError::invalid(name, format!("at most {max} ids")));
        }
        self.all(name).map(|text| parse_number(name, text)).collect()
    }
}

/// Also refuses control characters, which could command the terminal of a reader.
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
