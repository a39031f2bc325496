//! The console: a dashboard, metrics, and commands for operators. It has its own address, so that
//! clients cannot reach it, not even through a TLS proxy on the same machine.

mod commands;
pub(crate) mod dashboard;
pub(crate) mod registration;

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{self, ConnectInfo, Request};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use common::origin;
use common::routes::{Routes, delete, get, post, put};
use http::StatusCode;
use http::header::WWW_AUTHENTICATE;

use self::commands::refuse;
use crate::auth::has_token;
use crate::proxy::state::State;

/// Returns the pages and commands of the console.
pub(crate) fn app(state: Arc<State>) -> Routes {
    let page = dashboard::page();
    Routes::new()
        .route("/", get(async || page))
        .route("/events", get(dashboard::events).stream())
        .route("/metrics", get(commands::metrics))
        .route("/healthz", get(async || "ok"))
        .route("/requests/{id}", get(commands::requests))
        .route("/reload", post(commands::reload))
        // Registrations have no rate limit, because a server typically renews its lease every
        // second, and many servers can share one IP address.
        .route("/services/{cluster}/{id}", put(registration::register).unlimited())
        .route("/services/{cluster}/{id}", delete(registration::leave))
        .route("/upstreams", get(commands::upstreams))
        .route("/upstreams/{id}/{command}", post(commands::run))
        .route("/traffic/{level}", post(commands::set_traffic))
        .layer(middleware::from_fn_with_state(Arc::clone(&state), authorize))
        .with_state(state)
}

/// Middleware that rejects unknown host names, cross-site commands, and requests that lack a
/// required bearer token.
async fn authorize(
    state: extract::State<Arc<State>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    let console = &state.console;
    if !origin::has_known_host(request.headers(), &console.hosts) {
        let message =
            "unknown host name: expected `localhost`, an IP address, or a name in `console.hosts`";
        return refuse(StatusCode::FORBIDDEN, message).into_response();
    }
    if !request.method().is_safe() && origin::is_foreign(request.headers()) {
        let message = "pages of other sites cannot send commands";
        return refuse(StatusCode::FORBIDDEN, message).into_response();
    }

    // Requests under `/services/CLUSTER` need that cluster's token, and do not accept the console's
    // token. A cluster's token is not valid anywhere else.
    let token = match request.uri().path().strip_prefix("/services/") {
        Some(rest) => rest.split('/').next().and_then(|cluster| state.token(cluster)),
        None => console.token.clone(),
    };
    // Reading needs no token, except under `/requests/`. Those pages show the paths that clients
    // have requested, which can contain secrets.
    let is_private = !request.method().is_safe() || request.uri().path().starts_with("/requests/");
    if is_private && !token.is_some_and(|token| has_token(request.headers(), &token)) {
        let reason = format_args!(
            "the console has rejected {:.16} {:.100}",
            request.method().as_str(),
            request.uri().path()
        );
        state.connection_failed("wrong-token", peer.ip().to_canonical(), reason);

        let message = "wrong or missing token: expected the header `Authorization: Bearer TOKEN`";
        let challenge = [(WWW_AUTHENTICATE, "Bearer")];
        return (challenge, refuse(StatusCode::UNAUTHORIZED, message)).into_response();
    }

    next.run(request).await
}
