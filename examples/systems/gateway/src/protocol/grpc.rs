//! The little that a proxy must know about gRPC.

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Version};
use voussoir::tower::{Classify, DefaultClassifier};

use crate::protocol::problem::Problem;

pub(crate) const MEDIA_TYPE: &str = "application/grpc";
const STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// Returns whether a request is a call of gRPC.
pub(crate) fn is_call<B>(request: &Request<B>) -> bool {
    let is_grpc = |value: &HeaderValue| value.as_bytes().starts_with(MEDIA_TYPE.as_bytes());
    request.version() == Version::HTTP_2
        && request.method() == Method::POST
        && request.headers().get(CONTENT_TYPE).is_some_and(is_grpc)
}

/// Returns the status in the head or the trailers of a response.
pub(crate) fn status(headers: &HeaderMap) -> Option<u8> {
    headers.get(STATUS)?.to_str().ok()?.parse().ok()
}

/// Describes the status in the head or the trailers, if it means that the server has failed.
pub(crate) fn failure(headers: &HeaderMap) -> Option<String> {
    let (code, class) = (status(headers)?, DefaultClassifier.response(StatusCode::OK, headers)?);
    class.outcome().is_failure().then(|| format!("gRPC status {code}"))
}

/// Turns the response for a problem into a status, because clients of gRPC cannot read JSON.
pub(crate) fn translate<B: From<Bytes>>(response: &mut Response<B>, problem: Problem) {
    let code: u16 = match problem.status().as_u16() {
        400 => 3,             // INVALID_ARGUMENT
        408 | 504 => 4,       // DEADLINE_EXCEEDED
        403 => 7,             // PERMISSION_DENIED
        413 | 429 | 431 => 8, // RESOURCE_EXHAUSTED
        404 | 501 => 12,      // UNIMPLEMENTED
        401 => 16,            // UNAUTHENTICATED
        _ => 14,              // UNAVAILABLE
    };
    *response.status_mut() = StatusCode::OK;
    *response.body_mut() = Bytes::new().into();
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    headers.insert(STATUS, code.into());
    if let Ok(message) = problem.to_string().replace('%', "%25").try_into() {
        headers.entry("grpc-message").or_insert(message);
    }
}
