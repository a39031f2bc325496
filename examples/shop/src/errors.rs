//! What visitors see when a request fails.

use axum::body::HttpBody;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use voussoir::tower::{Refusal, RefusalReason};

use crate::message;

/// Gives a page to each error response that has no body, such as the refusals of voussoir's layers.
/// A browser would otherwise say only "This page isn't working", even if a payment went through.
pub async fn explain(response: Response) -> Response {
    let status = response.status();
    let is_error = status.is_client_error() || status.is_server_error();
    if !is_error || response.body().size_hint().exact() != Some(0) {
        return response;
    }

    let refusal = response.extensions().get::<Refusal>();
    let cause = refusal.map_or(status.to_string(), Refusal::to_string);
    let text = match refusal.map(Refusal::reason) {
        Some(RefusalReason::IdempotencyKeyReused) => {
            "this form was already used for another order, which may be paid: check your balance"
        }
        // A reload sends the same idempotency key, whereas a new form would pay again.
        Some(RefusalReason::StillRunning) => "your order is still running: reload this page",
        _ if status.is_server_error() => &format!("{cause}: reload this page to try again"),
        _ => &cause,
    };

    let (mut head, _) = response.into_parts();
    head.headers.remove(CONTENT_LENGTH);
    head.headers.remove(CONTENT_TYPE);
    (head, message(text)).into_response()
}
