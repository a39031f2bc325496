//! The stored responses of a route with `cache = true`.

use std::task::{Context, Poll};

use futures_util::future::{Either, MapOk, TryFutureExt};
use http::header::{AGE, COOKIE};
use http::{Request, Response};
use http_body::Body;
use tower::{Layer, Service};
use voussoir::tower::{CacheLayer, CachedBody, Layered};

use crate::protocol::headers::{API_KEY, AUTHENTICATED};

/// The memory for the responses of each route, in bytes.
const CAPACITY: u64 = 64 << 20;

/// The layer that stores the responses of a route, if the route has a cache.
#[derive(Clone)]
pub(crate) struct RouteCache(Option<CacheLayer>);

impl RouteCache {
    pub(crate) fn new(is_enabled: bool) -> Self {
        Self(is_enabled.then(|| CacheLayer::new(CAPACITY)))
    }
}

impl<S> Layer<S> for RouteCache {
    type Service = Cached<S>;

    fn layer(&self, inner: S) -> Cached<S> {
        Cached { cache: self.0.clone(), inner }
    }
}

#[derive(Clone)]
pub(crate) struct Cached<S> {
    cache: Option<CacheLayer>,
    inner: S,
}

impl<S, A, B> Service<Request<A>> for Cached<S>
where
    S: Service<Request<A>, Response = Response<B>> + Clone,
    B: Body,
    Layered<CacheLayer, S>:
        Service<Request<A>, Response = Response<CachedBody<B>>, Error = S::Error>,
{
    type Response = Response<CachedBody<B>>;
    type Error = S::Error;
    type Future = Either<
        <Layered<CacheLayer, S> as Service<Request<A>>>::Future,
        MapOk<S::Future, fn(Response<B>) -> Self::Response>,
    >;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<A>) -> Self::Future {
        match &self.cache {
            Some(cache) if !is_personal_read(&request) => {
                Either::Left(cache.layer(self.inner.clone()).call(request))
            }
            _ => Either::Right(
                self.inner.call(request).map_ok(|response| response.map(CachedBody::from)),
            ),
        }
    }
}

/// Returns whether the cache has answered in place of an upstream. The gateway's own responses have no `Age`.
pub(crate) fn is_stored<B: Body>(response: &Response<CachedBody<B>>) -> bool {
    response.body().get_ref().is_none() && response.headers().contains_key(AGE)
}

/// The layer knows only `Authorization`. A key is still in the request if the upstream checks it instead of us.
/// Changes must always reach the layer, to remove old responses.
fn is_personal_read<A>(request: &Request<A>) -> bool {
    let has = |name| request.headers().contains_key(name);
    request.method().is_safe() && (has(AUTHENTICATED) || has(API_KEY) || has(COOKIE))
}
