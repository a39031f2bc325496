//! Requests with an `Idempotency-Key`: a client that retries its request gets the same link.

use axum::Extension;
use axum::response::{IntoResponse, Response};
use common::Problem;
use http::HeaderMap;
use voussoir::tower::{IdempotencyLayer, IdempotencyTable, NoEffect, Refusal};

use super::shorten::owner;
use crate::app::App;
use crate::error::WriteError;
use crate::links::Commit;

/// Enough for any new link. An error can echo its request, so a client could otherwise store 64 KiB with each key.
const MAX_RESPONSE: usize = 2 << 10;

/// Creates middleware that stores its responses in Redis if the nodes have one, and otherwise in memory.
#[cfg_attr(not(feature = "redis"), expect(unused_variables))]
pub(super) fn layer(app: &App) -> IdempotencyLayer {
    #[cfg(feature = "redis")]
    if let Some(redis) = app.redis.get() {
        // With the epoch, a restored backup does not replay the responses for links that it has lost.
        let name = format!("shortener:{}", app.db.identity().epoch);
        // With the largest responses, a client can take 20 MiB of Redis.
        let responses = voussoir::redis::SharedIdempotencyTable::new(redis, &name, 10_000);
        return IdempotencyLayer::by_key(responses, owner).max_response(MAX_RESPONSE);
    }

    // A client can store thousands of responses, and it takes 32 clients to fill the table.
    IdempotencyLayer::by_key(IdempotencyTable::new(256 << 20, 8 << 20), owner)
        .max_response(MAX_RESPONSE)
}

/// Without proof that its link was not stored, a request that fails in an outage would block its key for a day.
pub(super) fn commit_for(request: &HeaderMap) -> Commit {
    if request.contains_key("idempotency-key") { Commit::Explicit } else { Commit::Implicit }
}

impl IntoResponse for WriteError {
    fn into_response(self) -> Response {
        match self {
            Self::NotStored(problem) => (Extension(NoEffect), problem).into_response(),
            Self::MaybeStored(problem) => problem.into_response(),
        }
    }
}

/// Adds the reason to a rejection by the middleware.
pub(super) async fn explain(response: Response) -> Response {
    let Some(refusal) = response.extensions().get::<Refusal>() else { return response };
    let problem = Problem::new(refusal.status(), "shortener:idempotency", refusal.to_string());
    (response.headers().clone(), problem).into_response()
}
