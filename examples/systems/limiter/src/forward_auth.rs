//! Forward authentication: a proxy asks about each request, and passes it on if the answer is 200.

use std::net::SocketAddr;

use axum::extract::{ConnectInfo, Request, State};
use common::Problem;
use http::{HeaderMap, StatusCode};
use voussoir::tower::{ClientSource, RateLimitLayer, RequestHead};

/// Refuses strangers, who could use up the limits of others. A proxy that `--trust` lacks also notices it at once.
pub(crate) async fn only_trusted(
    State(clients): State<ClientSource>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    request: Request,
) -> Result<Request, Problem> {
    clients.trusts(peer.ip()).then_some(request).ok_or_else(|| {
        let detail = format!("The option --trust of the limiter does not include {}.", peer.ip());
        Problem::new(StatusCode::FORBIDDEN, "limiter:untrusted", detail)
    })
}

/// Answers the question of a proxy with the status and the headers for the request that it asks about.
pub(crate) async fn check(
    State(limits): State<RateLimitLayer>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    question: Request,
) -> Result<(StatusCode, HeaderMap), Problem> {
    let head = asked_request(question.headers()).ok_or_else(|| {
        let detail = "Expected a method in X-Forwarded-Method, and a path in X-Forwarded-Uri.";
        Problem::new(StatusCode::BAD_REQUEST, "limiter:invalid-question", detail)
    })?;
    // nginx turns each refusal other than 401 and 403 into 500.
    let denies_with_403 = question.uri().query() == Some("deny=403");

    let verdict = limits.check(head.peer(Some(peer.ip()))).await;

    let status = match verdict.refusal().map_or(StatusCode::OK, |refusal| refusal.status()) {
        StatusCode::TOO_MANY_REQUESTS | StatusCode::BAD_REQUEST if denies_with_403 => {
            StatusCode::FORBIDDEN
        }
        status => status,
    };
    Ok((status, verdict.into_header_map()))
}

fn asked_request(question: &HeaderMap) -> Option<RequestHead> {
    let method = question.get("x-forwarded-method")?.to_str().ok()?;
    let target = question.get("x-forwarded-uri")?;

    Some(RequestHead::new(method, target).headers(question))
}
