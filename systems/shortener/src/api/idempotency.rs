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

/// The maximum size of a stored response, which is enough for any new link. Errors can echo the
/// request, so without this limit, a client could store 64 KiB with each key.
const MAX_RESPONSE: usize = 2 << 10;

/// Creates the idempotency middleware. It stores responses in Redis if that is configured, and
/// otherwise in memory.
#[cfg_attr(not(feature = "redis"), expect(unused_variables))]
pub(super) fn layer(app: &App) -> IdempotencyLayer {
    #[cfg(feature = "redis")]
    if let Some(redis) = app.redis.get() {
        // Put the database's epoch, which changes when a backup is restored, in the table's name.
        // Otherwise, we could replay responses for links that the restore has lost.
        let name = format!("shortener:{}", app.db.identity().epoch);
        // Allow 10,000 responses per client. At 2 KiB each, one client can take up to 20 MiB of
        // Redis.
        let responses = voussoir::redis::SharedIdempotencyTable::new(redis, &name, 10_000);
        return IdempotencyLayer::by_key(responses, owner).max_response(MAX_RESPONSE);
    }

    // With 8 MiB per client and 256 MiB in total, each client can store thousands of responses, and
    // it takes 32 clients to fill the table.
    IdempotencyLayer::by_key(IdempotencyTable::new(256 << 20, 8 << 20), owner)
        .max_response(MAX_RESPONSE)
}

/// Chooses `Commit::Explicit` for a request with an idempotency key. The commit is then a separate
/// step, so an error before that step proves that the link was not stored, and the client can retry
/// with the same key. Without that proof, the key would stay blocked for a day.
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

/// Adds a problem body with the reason to a rejection from the idempotency middleware.
pub(super) async fn explain(response: Response) -> Response {
    let Some(refusal) = response.extensions().get::<Refusal>() else { return response };
    let problem = Problem::new(refusal.status(), "shortener:idempotency", refusal.to_string());
    (response.headers().clone(), problem).into_response()
}
