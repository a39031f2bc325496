//! The forward auth endpoint. A proxy asks it about each request, and forwards the request only if
//! the answer has status 200.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use common::Problem;
use http::{HeaderMap, StatusCode};

use super::untrusted;
use crate::app::App;
use crate::rules::ForwardedRequest;

/// Checks the request that a proxy describes in its `X-Forwarded-*` headers, and returns the status
/// and the rate limit headers for it.
pub(super) async fn check(
    app: State<Arc<App>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    question: Request,
) -> Result<(StatusCode, HeaderMap), Problem> {
    // nginx turns every rejection other than 401 and 403 into 500, so its configuration adds
    // `?deny=403` to get rate limit denials as 403. In that mode, reject an untrusted proxy with
    // 421 instead of 403. The misconfiguration then shows up as a 500, and does not look like a
    // rate limit.
    let denies_with_403 = question.uri().query() == Some("deny=403");
    let refusal =
        if denies_with_403 { StatusCode::MISDIRECTED_REQUEST } else { StatusCode::FORBIDDEN };
    app.authorize(peer.ip()).map_err(|detail| untrusted(refusal, detail))?;

    let request = forwarded_request(&app, peer.ip(), question.headers()).ok_or_else(|| {
        let detail = "Expected a method in X-Forwarded-Method, and a path in X-Forwarded-Uri.";
        Problem::new(StatusCode::BAD_REQUEST, "limiter:invalid-question", detail)
    })?;
    let verdict = app.rule_file.rules.check(&request).await;

    let status = match verdict.status {
        StatusCode::TOO_MANY_REQUESTS | StatusCode::BAD_REQUEST if denies_with_403 => {
            StatusCode::FORBIDDEN
        }
        status => status,
    };
    Ok((status, verdict.headers))
}

fn forwarded_request<'a>(
    app: &App,
    peer: IpAddr,
    question: &'a HeaderMap,
) -> Option<ForwardedRequest<'a>> {
    let method = question.get("x-forwarded-method")?.to_str().ok()?;
    let target = question.get("x-forwarded-uri")?.as_bytes();
    let address = app.clients.address(Some(peer), question).unwrap_or(peer);
    let client = app.clients.network(address);

    Some(ForwardedRequest { method, target, client, headers: question })
}
