//! The parameters of a request. Each can be a header or a part of the query, with or without `x-`.

use std::collections::HashMap;

use axum::extract::{FromRequestParts, Query, Request};
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use common::Problem;
use common::problem::invalid;
use http::header::AUTHORIZATION;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Uri};

use super::encoded_words;
use crate::error::Result;

pub(super) struct Parameters {
    pub(super) headers: HeaderMap,
    query: HashMap<String, String>,
}

impl Parameters {
    /// Returns the value for the first of these names that has one that is not empty.
    pub(super) fn get(&self, names: &[&str]) -> Option<String> {
        let mut names = names.iter().flat_map(|name| [format!("x-{name}"), (*name).to_owned()]);
        names.find_map(|name| {
            let value = self.header(&name).or_else(|| self.query.get(&name).cloned());
            value.filter(|value| !value.is_empty())
        })
    }

    fn header(&self, name: &str) -> Option<String> {
        let value = String::from_utf8_lossy(self.headers.get(name)?.as_bytes());

        // Browsers send a header `Priority` with another meaning (RFC 9218).
        let is_from_browser = name == "priority" && (value.starts_with("u=") || value == "i");
        (!is_from_browser).then(|| encoded_words::decode(&value))
    }
}

impl<S: Sync> FromRequestParts<S> for Parameters {
    type Rejection = Problem;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self> {
        Ok(Self { headers: request.headers.clone(), query: query(&request.uri)? })
    }
}

/// Turns `?auth=` into `Authorization`, for clients that cannot set headers. The value is that of the header in Base64.
pub(super) async fn take_credentials_from_query(mut request: Request) -> Result<Request> {
    if let Some(encoded) = query(request.uri())?.get("auth") {
        // Clients use both alphabets, and a `+` that they do not escape arrives as a space.
        let encoded = encoded.trim_end_matches('=').replace(['-', ' '], "+").replace('_', "/");
        let decoded = BASE64_STANDARD_NO_PAD.decode(encoded).ok();
        let header = decoded.and_then(|bytes| HeaderValue::from_bytes(&bytes).ok());

        let header =
            header.ok_or_else(|| invalid("auth", "a value of `Authorization` in Base64"))?;
        request.headers_mut().insert(AUTHORIZATION, header);
    }
    Ok(request)
}

fn query(uri: &Uri) -> Result<HashMap<String, String>> {
    let Query(query) =
        Query::try_from_uri(uri).map_err(|_| invalid("query", "names with values"))?;
    Ok(query)
}
