//! Finds the routes that a client can choose instead of a protected one, by asking for the same
//! page with another `Host`, other headers, or another method.

use common::paths::PathPattern;

use super::{
    common_path, covers, describe_copy, is_weaker_way, overlaps, prefixes, requires_less,
    sent_paths, swap_prefix,
};
use crate::config::error::InvalidOption;
use crate::config::route::{METHODS, lowercase};
use crate::config::{Config, Route};

/// Two sets of requests for the same pages, each written as the route that matches exactly them.
struct Detour {
    /// The requests that are meant for the protected route.
    usual: Route,
    /// The requests that a client could send instead, which match the weaker route.
    chosen: Route,
}

/// Why a route that overrides `[all_routes]` gets a detour's requests without having named them.
#[derive(Clone, Copy)]
enum CatchAll {
    /// Its path is wider, as `/*` is than `/admin/*`.
    WiderPath,
    /// Both routes are for all paths, and this one gets whatever the protected one leaves.
    Fallback,
}

/// Refuses a route that a client can choose instead of one that requires more credentials, unless
/// the route says that it is an exception.
pub(in crate::config) fn check_choices(index: usize, config: &Config) -> Result<(), InvalidOption> {
    let route = &config.routes[index];
    if route.is_exception && !route.overrides_all_routes {
        return Ok(());
    }

    let stricter = config.routes.iter().enumerate().filter(|(_, it)| requires_less(route, it));
    for (at, protected) in stricter {
        let to_variant = detour_to_variant(route, protected, index < at);
        let to_same_servers = detour_to_same_servers(route, protected, config);

        for detour in to_variant.into_iter().chain(to_same_servers) {
            let catch_all = detour.catch_all(route, protected, at < index);
            if route.is_exception && catch_all.is_none() {
                continue;
            }

            let methods = detour.open_methods(index, at, config);
            if !methods.is_empty() {
                let message = advice(route, protected, &detour.chosen.path, &methods, catch_all);
                return Err(InvalidOption::new("name", message));
            }
        }
    }

    Ok(())
}

/// Returns the detour if headers choose between the two routes on one host, as with a canary. The
/// servers do not matter then, because a canary runs the same application on servers of its own.
fn detour_to_variant(route: &Route, protected: &Route, is_earlier: bool) -> Option<Detour> {
    let hosts = route.host.as_ref().zip(protected.host.as_ref());
    let shares_host = hosts.is_none_or(|(one, other)| one.eq_ignore_ascii_case(other));
    let has_same_path = route.path.covers(&protected.path) && protected.path.covers(&route.path);
    let is_variant = has_same_path || is_earlier && overlaps(route, protected);
    if !shares_host || !is_variant || route.headers == protected.headers {
        return None;
    }

    let path = common_path(&route.path, &protected.path)?;
    let host = route.host.clone().or_else(|| protected.host.clone());
    Some(Detour {
        usual: Route { path: path.clone(), host: host.clone(), ..protected.clone() },
        chosen: Route { path, host, ..route.clone() },
    })
}

/// Returns the detour if the two routes send some of the same paths to the same server.
fn detour_to_same_servers(route: &Route, protected: &Route, config: &Config) -> Option<Detour> {
    // With `transcode`, the path selects a method, and the servers see it only in a gRPC call.
    let sends_paths = |route: &Route| route.transcode.as_ref().is_none_or(|it| it.forward_grpc);
    let are_comparable = route.transcode.is_some() && protected.transcode.is_some()
        || sends_paths(route) && sends_paths(protected);
    if !are_comparable || !is_weaker_way(route, protected, config) {
        return None;
    }

    let ours = sent_paths(route, &route.path)?;
    let both = common_path(&ours, &sent_paths(protected, &protected.path)?)?;
    let narrow = |route: &Route| {
        let (old, new) = prefixes(route);
        Some(Route { path: swap_prefix(&both, &new, &old)?, ..route.clone() })
    };
    Some(Detour { usual: narrow(protected)?, chosen: narrow(route)? })
}

impl Detour {
    /// Under `[all_routes]` with `auth = true`, each public route says `auth = false`. In a
    /// catch-all, that line therefore shows no intent to open the protected pages.
    fn catch_all(&self, route: &Route, protected: &Route, is_later: bool) -> Option<CatchAll> {
        if !route.overrides_all_routes {
            return None;
        }
        if !lowercase(&self.chosen.path).covers(&route.lowercase_path()) {
            return Some(CatchAll::WiderPath);
        }

        let has_all_paths = route.path.covers(&route.path.with_paths_below());
        let is_fallback = is_later && overlaps(route, protected);
        (route.path.depth() == 0 && has_all_paths && is_fallback).then_some(CatchAll::Fallback)
    }

    /// Returns the methods with which the detour leads to the route at `index`, around the
    /// protected route at `protected`.
    fn open_methods(&self, index: usize, protected: usize, config: &Config) -> Vec<&'static str> {
        let reaches = |index: usize, requests: &Route, method: &str| {
            if !requests.has_method(method) {
                return false;
            }
            let requests = Route { methods: vec![method.to_owned()], ..requests.clone() };
            !config.routes[..index].iter().any(|earlier| covers(earlier, &requests))
        };

        // If the path alone leads to the weaker route, as it can with `replace_prefix`, the client
        // has chosen nothing else. That case is left to `check_prefix`.
        let route = &config.routes[index];
        let by_path = Route { path: self.chosen.path.clone(), ..self.usual.clone() };
        let is_protected = |method: &str| {
            let requests = Route { methods: vec![method.to_owned()], ..by_path.clone() };
            reaches(protected, &self.usual, method)
                && !(covers(route, &requests) && reaches(index, &requests, method))
        };

        // Many servers, such as PHP, answer every method with the page. So a public route must not
        // get the other methods for a page just because the protected route lists only `GET`.
        let gets_leftovers =
            !route.needs_identity() && route.has_method("GET") && is_protected("GET");

        METHODS
            .split(' ')
            .filter(|method| reaches(index, &self.chosen, method))
            .filter(|method| {
                is_protected(method) || gets_leftovers && !self.usual.has_method(method)
            })
            .collect()
    }
}

/// Describes how to close the detour that `route` offers to `path` with these methods.
fn advice(
    route: &Route,
    protected: &Route,
    path: &PathPattern,
    methods: &[&str],
    catch_all: Option<CatchAll>,
) -> String {
    let name = &protected.name;
    let host = |route: &Route| route.host.as_deref().map(str::to_ascii_lowercase);
    let choice = if !methods.iter().any(|method| protected.has_method(method)) {
        "another method"
    } else if route.headers != protected.headers {
        "other headers"
    } else if host(route) != host(protected) {
        "another `Host`"
    } else {
        "another path"
    };

    // Advise protecting only the methods of the protected route if it leaves reading public.
    let has_other_methods = |method| route.has_method(method) && !methods.contains(&method);
    let is_narrower = !protected.has_method("GET") && METHODS.split(' ').any(has_other_methods);
    let edit = if path.covers(&route.path) && !is_narrower {
        format!("add the `auth` and `scopes` of `{name}` to this route")
    } else {
        let mut copy = describe_copy(route, path);
        if is_narrower {
            copy = format!("{copy} with `methods = {methods:?}`");
        }
        format!(
            "put a copy of this route that matches only those requests ({copy}) directly before \
             it, and add the `auth` and `scopes` of `{name}` to the copy"
        )
    };

    // `auth = false` would make a route public whose only protection is `auth = true`.
    let (condition, line) = match (route.needs_identity(), route.scopes.is_empty()) {
        (false, _) => ("anyone may send those requests", "write `auth = false`"),
        (true, true) => ("any key or token is enough for them", "write `scopes = []`"),
        (true, false) => {
            ("this route's `scopes` are enough for them", "keep those and write `auth = false`")
        }
    };
    let exception = match catch_all {
        None => format!("{line} in this route"),
        Some(CatchAll::WiderPath) => format!("{line} in the copy instead"),
        Some(CatchAll::Fallback) => format!(
            "name them in this route with a `host`, `headers`, or `methods` that `{name}` does \
             not match, or move `auth` and `scopes` from `[all_routes]` into the routes that \
             need them"
        ),
    };
    format!(
        "with {choice}, a client reaches this route instead of `{name}`, which protects \
         `{path}`: {edit}; only if {condition}, {exception}"
    )
}
