//! Forward authentication: a proxy asks about each request, and passes it on if the answer is 200.

use std::net::SocketAddr;

use axum::extract::{ConnectInfo, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use http::{Method, StatusCode, Uri};
use service::Problem;
use voussoir::tower::ClientSource;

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

/// Turns the question of a proxy into the request that it asks about.
pub(crate) async fn asked(mut request: Request, limits: Next) -> Result<Response, Problem> {
    // nginx understands only 401 and 403.
    let denies_with_403 = request.uri().query() == Some("deny=403");
    (*request.method_mut(), *request.uri_mut()) = original(&request).ok_or_else(|| {
        let detail = "Expected a method in X-Forwarded-Method, and a path in X-Forwarded-Uri.";
        Problem::new(StatusCode::BAD_REQUEST, "limiter:invalid-question", detail)
    })?;
    let mut response = limits.run(request).await;
    if denies_with_403 && response.status() == StatusCode::TOO_MANY_REQUESTS {
        *response.status_mut() = StatusCode::FORBIDDEN;
    }
    Ok(response)
}

fn original(question: &Request) -> Option<(Method, Uri)> {
    let header = |name| Some(question.headers().get(name)?.as_bytes());
    // Rules ignore the query, in which proxies allow more characters than `Uri` does.
    let path = header("x-forwarded-uri")?.split(|byte| *byte == b'?').next()?;
    Some((header("x-forwarded-method")?.try_into().ok()?, path.try_into().ok()?))
}
