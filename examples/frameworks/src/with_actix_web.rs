use actix_web::body::BoxBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::{HttpResponse, middleware::Next, web::Data};
use voussoir::tower::{RateLimitLayer, RequestHead};

/// Use it as `App::new().app_data(Data::new(limits)).wrap(from_fn(rate_limit))`.
pub async fn rate_limit(
    limits: Data<RateLimitLayer>,
    request: ServiceRequest,
    next: Next<BoxBody>,
) -> actix_web::Result<ServiceResponse> {
    let head = RequestHead::new(request.method(), request.uri().to_string())
        .headers(request.headers())
        .peer(request.peer_addr().map(|peer| peer.ip()));
    let verdict = limits.check(head).await;

    let mut response = if verdict.is_allowed() {
        next.call(request).await?
    } else {
        request.into_response(HttpResponse::new(verdict.status().try_into().expect("a status")))
    };
    for (name, value) in verdict.headers() {
        response.headers_mut().insert(name.parse().expect("a name"), value.parse()?);
    }
    Ok(response)
}
