//! Forward authentication (forward auth): a proxy checks each request here, and forwards it if the status is 200.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use common::Problem;
use http::{HeaderMap, StatusCode};
use voussoir::tower::RequestHead;

use super::untrusted;
use crate::app::App;

/// Returns the status and the headers for the request that a proxy asks about.
pub(super) async fn check(
    app: State<Arc<App>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    question: Request,
) -> Result<(StatusCode, HeaderMap), Problem> {
    // nginx turns each rejection other than 401 and 403 into 500. A misconfiguration should look like that, and not like a
    // limit.
    let denies_with_403 = question.uri().query() == Some("deny=403");
    let refusal =
        if denies_with_403 { StatusCode::MISDIRECTED_REQUEST } else { StatusCode::FORBIDDEN };
    app.authorize(peer.ip()).map_err(|detail| untrusted(refusal, detail))?;

    let head = asked_request(question.headers()).ok_or_else(|| {
        let detail = "Expected a method in X-Forwarded-Method, and a path in X-Forwarded-Uri.";
        Problem::new(StatusCode::BAD_REQUEST, "limiter:invalid-question", detail)
    })?;
    let verdict = app.limits.check(head.peer(Some(peer.ip()))).await;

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
