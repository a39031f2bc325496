use poem::http::StatusCode;
use poem::{Endpoint, EndpointExt, Request, Response};
use voussoir::tower::{RateLimitLayer, RequestHead};

/// Use it as `Server::new(listener).run(rate_limit(routes, limits))`.
pub fn rate_limit(routes: impl Endpoint + 'static, limits: RateLimitLayer) -> impl Endpoint {
    routes.around(move |routes, request| check(routes, request, limits.clone()))
}

async fn check(
    routes: impl Endpoint,
    request: Request,
    limits: RateLimitLayer,
) -> poem::Result<Response> {
    let head = RequestHead::new(request.method(), request.original_uri().to_string())
        .headers(request.headers())
        .peer(request.remote_addr().as_socket_addr().map(|peer| peer.ip()));
    let verdict = limits.check(head).await;

    let mut response = if verdict.is_allowed() {
        routes.get_response(request).await
    } else {
        StatusCode::from_u16(verdict.status()).expect("a status").into()
    };
    response.headers_mut().extend(verdict.into_header_map());
    Ok(response)
}
