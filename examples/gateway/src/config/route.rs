//! `[[route]]`: which requests go where.

use std::collections::BTreeMap;

use serde::Deserialize;
use voussoir::tower::PathPattern;

use super::{ClientLimit, Faults, Policy, value};

/// A route. It matches a request if all of its conditions hold.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Route {
    /// The name in the metrics and the log.
    pub name: String,
    /// The paths, such as `/orders/*`. By default, all.
    pub path: PathPattern,
    /// The host name. By default, all.
    pub host: Option<String>,
    /// The methods. By default, all.
    #[serde(default)]
    pub methods: Vec<String>,
    /// The values that headers must have.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// The cluster, or several clusters with the shares of requests that they get.
    #[serde(deserialize_with = "value::shares")]
    pub to: BTreeMap<String, u32>,
    /// A cluster that gets a copy of each request without a body. Its responses are ignored.
    pub mirror: Option<String>,
    /// Replaces the fixed part of `path` in requests to upstreams.
    pub replace_prefix: Option<String>,
    /// The limit of each client on this route. By default, the route counts for `[limit]`.
    pub limit: Option<ClientLimit>,
    /// Whether clients without a key, token, or cookie get stored responses, as far as `Cache-Control` allows it.
    #[serde(default)]
    pub cache: bool,
    /// Whether only clients with a valid key or token may use the route.
    #[serde(default)]
    pub auth: bool,
    /// The scopes that the clients need.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// Replaces `[policy]`.
    pub policy: Option<Policy>,
    /// Delays and errors, to test how clients deal with them.
    pub faults: Option<Faults>,
}
