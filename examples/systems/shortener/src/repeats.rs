//! Requests with an `Idempotency-Key`: a client that repeats its request gets the same link.

use std::borrow::Cow;
use std::sync::Arc;

use axum::response::{IntoResponse, Response};
use common::{Error, Problem};
use http::request::Parts;
use voussoir::tower::{IdempotencyLayer, IdempotencyTable, Refusal};

use crate::app::{App, Context};

/// Creates a layer that keeps its responses in Redis if the nodes have one, and otherwise in memory.
#[cfg_attr(not(feature = "redis"), allow(clippy::unused_async))]
pub(crate) async fn layer(app: Arc<App>) -> Result<IdempotencyLayer, Error> {
    #[cfg(feature = "redis")]
    if let Some(url) = &app.options.service.redis {
        let redis = common::limits::connect(url).await?;
        let responses = voussoir::redis::SharedIdempotencyTable::new(&redis, "shortener", 10_000);
        return Ok(IdempotencyLayer::by_key(responses, move |request| client(&app, request)));
    }
    let responses = IdempotencyTable::new(256 << 20, 8 << 20);
    Ok(IdempotencyLayer::by_key(responses, move |request| client(&app, request)))
}

/// Returns the owner of a key. Only the team has an account, so all others are known by their address.
fn client(app: &Arc<App>, request: &Parts) -> Option<Cow<'static, str>> {
    let address = app.address(request).ok()?;
    if Context::new(Arc::clone(app), &request.headers, address).is_ok_and(|context| context.has_key)
    {
        return Some("team".into());
    }
    Some(app.clients.network(address).to_string().into())
}

/// Adds the reason to a refusal of the layer.
pub(crate) async fn explain(response: Response) -> Response {
    let Some(refusal) = response.extensions().get::<Refusal>() else { return response };
    let problem = Problem::new(refusal.status(), "shortener:idempotency", refusal.to_string());
    (response.headers().clone(), problem).into_response()
}
