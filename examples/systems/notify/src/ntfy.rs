//! The parts of ntfy's protocol that publishers and subscribers share.

use std::collections::HashMap;

use axum::extract::rejection::QueryRejection;
use axum::extract::{FromRequestParts, Query};
use http::HeaderMap;
use http::request::Parts;
use serde::Serialize;

use crate::delivery::Delivery;

#[derive(Serialize)]
#[serde(tag = "event", rename = "message")]
pub(crate) struct Message {
    pub(crate) id: String,
    pub(crate) time: i64,
    pub(crate) topic: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) title: String,
    #[serde(rename = "message")]
    pub(crate) text: String,
    pub(crate) priority: i64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) tags: Vec<String>,
}

impl From<Delivery> for Message {
    fn from(delivery: Delivery) -> Self {
        let id = delivery.event().to_owned();
        let Delivery { at, person, title, text, priority, tags, .. } = delivery;
        Self { id, time: at / 1000, topic: person, title, text, priority, tags }
    }
}

/// The parameters of a request. Each can be a header with or without `X-`, or a part of the query.
pub(crate) struct Parameters {
    pub(crate) headers: HeaderMap,
    query: HashMap<String, String>,
}

impl Parameters {
    /// Returns the value for the first of these names that has one.
    pub(crate) fn get(&self, names: &[&str]) -> Option<String> {
        names.iter().find_map(|&name| {
            let header = self.headers.get(format!("x-{name}")).or_else(|| self.headers.get(name));
            let header = header.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
            self.query.get(name).cloned().or(header)
        })
    }
}

impl<S: Sync> FromRequestParts<S> for Parameters {
    type Rejection = QueryRejection;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, QueryRejection> {
        let Query(query) = Query::from_request_parts(request, &()).await?;
        Ok(Self { headers: request.headers.clone(), query })
    }
}
