//! The list of all routes, in which the server looks up the limits of a request.

use std::collections::BTreeMap;
use std::time::Duration;

use http::Method;
use serde_json::{Value, json};

/// The path under which the table lists a fallback, which handles the requests that match no route.
pub(super) const FALLBACK: &str = "*";

/// The kind of a route, which determines which of the server's limits apply to its requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Request,
    Transfer,
    Stream,
    /// Health checks and metrics, which must also respond during an overload.
    Monitoring,
    Unlimited,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Self::Request => "request",
            Self::Transfer => "transfer",
            Self::Stream => "stream",
            Self::Monitoring => "monitoring",
            Self::Unlimited => "unlimited",
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct RouteLimits {
    pub(crate) kind: Kind,
    pub(crate) cost: u32,
    pub(crate) max_body: u64,
    pub(crate) timeout: Duration,
    /// Whether users need this route to recover their account, or to sign in during an attack.
    /// Clients with verified credentials get a separate rate limit for such routes.
    pub(crate) is_recovery: bool,
    /// Whether the route has its own middleware to limit concurrent handlers, which replaces the
    /// server's bulkhead.
    pub(crate) has_own_bulkhead: bool,
}

impl Default for RouteLimits {
    fn default() -> Self {
        Self {
            kind: Kind::Request,
            cost: 1,
            max_body: 256 << 10,
            timeout: Duration::from_secs(30),
            is_recovery: false,
            has_own_bulkhead: false,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    /// The methods of each path. `None` means all methods.
    paths: BTreeMap<String, Vec<(Option<Method>, RouteLimits)>>,
    has_unlisted_routes: bool,
}

impl Table {
    pub(super) fn incomplete() -> Self {
        Self { has_unlisted_routes: true, ..Self::default() }
    }

    pub(crate) fn add(&mut self, path: &str, method: Option<Method>, limits: RouteLimits) {
        self.paths.entry(path.to_owned()).or_default().push((method, limits));
    }

    /// Adds the routes of `other` below `prefix`, joining the paths in the same way as axum's
    /// `nest`.
    pub(super) fn extend(&mut self, prefix: &str, other: Self) {
        self.has_unlisted_routes |= other.has_unlisted_routes;

        for (path, methods) in other.paths {
            let path = match path.as_str() {
                _ if prefix.is_empty() => path,
                "/" => prefix.to_owned(),
                _ => format!("{}/{}", prefix.trim_end_matches('/'), path.trim_start_matches('/')),
            };
            self.paths.entry(path).or_default().extend(methods);
        }
    }

    /// Returns the limits of the route that axum uses for this method and path, or the default
    /// limits if that route is not in the table.
    pub(crate) fn find(&self, method: &Method, matched_path: Option<&str>) -> RouteLimits {
        let methods = matched_path.and_then(|path| self.paths.get(path));
        let methods = methods.map_or(&[][..], Vec::as_slice);
        let route = |wanted| methods.iter().find(|(method, _)| method.as_ref() == wanted);

        route(Some(method))
            .or_else(|| route(Some(&Method::GET)).filter(|_| method == Method::HEAD))
            .or_else(|| route(None))
            .map_or_else(RouteLimits::default, |(_, limits)| *limits)
    }

    pub(crate) fn to_json(&self) -> Value {
        let mut routes = Vec::new();
        for (path, methods) in &self.paths {
            for (method, limits) in methods {
                routes.push(json!({
                    "method": method.as_ref().map_or("*", Method::as_str),
                    "path": path,
                    "kind": limits.kind.name(),
                    "cost": limits.cost,
                    "max_body": limits.max_body,
                    "timeout_ms": u64::try_from(limits.timeout.as_millis()).unwrap_or(u64::MAX),
                }));
            }
        }

        json!({ "complete": !self.has_unlisted_routes, "routes": routes })
    }
}
