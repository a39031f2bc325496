//! Checks for all routes of a router: other sites, unknown host names, and unknown proxies.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{ConnectInfo, Request};
use axum::middleware::map_request;
use http::StatusCode;
use http::header::UPGRADE;
use parking_lot::Mutex;
use tower::util::MapRequestLayer;

use crate::{Problem, origin};

/// The time between two warnings about proxies. Each client can cause them.
const WARNING_PERIOD: Duration = Duration::from_secs(10 * 60);

/// Refuses changes and WebSocket connections that pages of other origins ask for. Links still work.
pub fn same_origin<S: Clone + Send + Sync + 'static>(routes: Router<S>) -> Router<S> {
    routes.layer(map_request(async |request: Request| {
        let acts = !request.method().is_safe() || request.headers().contains_key(UPGRADE);
        if acts && origin::is_foreign(request.headers()) {
            return Err(Problem::cross_site());
        }
        Ok(request)
    }))
}

/// Like [`same_origin`], but also refuses all requests to an [unknown host](origin::has_known_host). Use it for
/// pages that need no password because only operators can reach them. `names` is the system's option `--host`.
pub fn console<S: Clone + Send + Sync + 'static>(routes: Router<S>, names: &[String]) -> Router<S> {
    let names: Arc<[String]> = names.into();
    same_origin(routes).layer(map_request(move |request: Request| {
        let is_known = origin::has_known_host(request.headers(), &names);
        async move {
            let detail = "Use `localhost`, an IP address, or a name that `--host` allows.";
            let unknown = || Problem::new(StatusCode::FORBIDDEN, "unknown-host", detail);
            is_known.then_some(request).ok_or_else(unknown)
        }
    }))
}

/// Logs a warning if `X-Forwarded-For` comes from a peer that is not trusted, because all clients behind such a
/// proxy count as one. `trusts` is usually `move |peer| clients.trusts(peer)`.
pub fn warn_of_proxies(
    routes: Router,
    trusts: impl Fn(IpAddr) -> bool + Send + Sync + 'static,
) -> Router {
    let next_warning = Mutex::new(Instant::now());
    let check = Arc::new(move |proxy: IpAddr| {
        if trusts(proxy) {
            return;
        }
        let mut next_warning = next_warning.lock();
        if Instant::now() >= *next_warning {
            *next_warning = Instant::now() + WARNING_PERIOD;
            tracing::warn!(
                "ignored X-Forwarded-For from {proxy}, so all its clients count as one: \
                 if it is your proxy, add `--trust {proxy}`"
            );
        }
    });
    routes.layer(MapRequestLayer::new(move |request: Request| {
        if request.headers().contains_key("x-forwarded-for")
            && let Some(ConnectInfo(peer)) = request.extensions().get::<ConnectInfo<SocketAddr>>()
        {
            check(peer.ip().to_canonical());
        }
        request
    }))
}
