//! The response cache of a route with `cache = true`.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::{Either, MapOk, TryFutureExt};
use http::header::AGE;
use http::{HeaderName, Request, Response};
use http_body::Body;
use tower::{Layer, Service};
use voussoir::tower::{CacheLayer, CachedBody, Layered};

use crate::config::Route;
use crate::upstream::context::RequestContext;

/// The memory for the responses of each route, in bytes.
const CAPACITY: u64 = 64 << 20;

/// A header whose name contains one of these words is treated as credentials, such as `Private-Token` or `X-Api-Key`.
/// The layer itself knows only `Authorization`.
const CREDENTIALS: [&str; 8] =
    ["auth", "cookie", "jwt", "key", "password", "secret", "session", "token"];

/// The middleware that caches the responses of a route.
#[derive(Clone)]
pub(crate) struct RouteCache(Arc<Shared>);

struct Shared {
    layer: CacheLayer,
    /// The headers that the route sets. They are the same for all clients.
    own_headers: Vec<HeaderName>,
}

impl RouteCache {
    /// Returns the cache of a route, if it has one.
    pub(crate) fn new(route: &Route) -> Option<Self> {
        route.cache.then(|| {
            let layer =
                CacheLayer::new(CAPACITY).collapse_new_urls().charge_copies(|request, bytes| {
                    request.get::<Arc<RequestContext>>()?.account.charge_optional(bytes)
                });
            let own_headers = route.request_headers.keys().cloned().collect();
            Self(Arc::new(Shared { layer, own_headers }))
        })
    }
}

impl Shared {
    /// Returns whether a request reads with credentials. Writes must always reach the layer, to invalidate stale
    /// responses.
    fn is_personal_read<A>(&self, request: &Request<A>) -> bool {
        let mut names = request.headers().keys().filter(|name| !self.own_headers.contains(name));
        request.method().is_safe()
            && names.any(|name| CREDENTIALS.iter().any(|word| name.as_str().contains(word)))
    }
}

impl<S> Layer<S> for RouteCache {
    type Service = Cached<S>;

    fn layer(&self, inner: S) -> Cached<S> {
        Cached { cache: Arc::clone(&self.0), inner }
    }
}

#[derive(Clone)]
pub(crate) struct Cached<S> {
    cache: Arc<Shared>,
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
        if self.cache.is_personal_read(&request) {
            Either::Right(
                self.inner.call(request).map_ok(|response| response.map(CachedBody::from)),
            )
        } else {
            Either::Left(self.cache.layer.layer(self.inner.clone()).call(request))
        }
    }
}

/// Returns whether a response is a cache hit. The gateway's own responses have no `Age`.
pub(crate) fn is_stored<B: Body>(response: &Response<CachedBody<B>>) -> bool {
    response.body().get_ref().is_none() && response.headers().contains_key(AGE)
}
