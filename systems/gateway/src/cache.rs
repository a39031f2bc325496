//! The response cache of a route with `cache = true` (RFC 9111). The manual says what it stores.
//!
//! `store` finds a response. Without a fresh one, the request is a `miss`: it waits for another
//! request in `flights`, or makes a `fetch`, whose `body` is stored while it is sent. In these
//! modules, the *service* is the rest of the route's middleware, together with its upstreams.
//!
//! # Request collapsing
//!
//! Concurrent misses wait for a single fetch. Without that, a short stall can turn into a lasting
//! outage, because all the misses queue up, and each times out before it is served. The waiting
//! requests read the new response from the store, so they never see a private response, or one that
//! was already stale when they arrived.
//!
//! A waiting request depends on another client's request, so the cache limits the harm that the
//! other client can do:
//!
//! | If the fetching request | Then the waiting requests |
//! |---|---|
//! | fails, or gets status 429 or 5xx | get a stale response if `stale-if-error` allows it. Otherwise, two of them call the service next. |
//! | gets a 4xx status other than 404 or 410, which may apply only to that client | keep waiting, while two of them call the service next. |
//! | takes longer than the *soft timeout*, which is twice the last latency, but 1 to 4 s | get a stale response if `stale-if-error` allows it. One more request calls the service, and others follow one by one, at intervals that double up to 4 s. |
//! | is canceled because its client disconnects | keep waiting, because the fetch continues in the background. |
//! | has a client that reads slowly | are not held up, because the cache reads the body for them. |
//! | gets any other response that cannot be stored, or one whose body takes more than 1 s | all call the service. |

mod body;
mod fetch;
mod flights;
mod key;
mod miss;
mod rules;
mod store;
mod stored;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{
    AGE, CONTENT_LENGTH, CONTENT_LOCATION, IF_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, LOCATION,
    RANGE, UPGRADE,
};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body::Body;
use tokio::time::Instant;
use tower::Service;
use tower::util::Oneshot;

pub(crate) use self::body::CachedBody;
use self::miss::Miss;
use self::store::Store;
use crate::protocol::grpc;
use crate::protocol::problem::Problem;

/// The capacity of each route's cache, in bytes.
pub(crate) const CAPACITY: u64 = 64 << 20;

/// A header counts as a credential if its name contains one of these words, as `Private-Token` and
/// `X-Api-Key` do.
const CREDENTIALS: [&str; 8] =
    ["auth", "cookie", "jwt", "key", "password", "secret", "session", "token"];

type ResponseResult<B> = Result<Response<CachedBody<B>>, Problem>;

/// The cache of one route. Clones share the same responses.
#[derive(Clone)]
pub(crate) struct ResponseCache {
    store: Arc<Store>,
    /// The request headers that the route itself sets.
    own_headers: Arc<HeaderMap>,
}

impl ResponseCache {
    /// Creates a cache that holds up to `capacity` bytes.
    ///
    /// The cache needs some memory on top of `capacity`, because it copies each body while sending
    /// it to the client. Each unfinished copy may use 64 KiB, and beyond that, all copies together
    /// may use another `capacity` bytes. A body that does not fit is sent but not stored.
    pub(crate) fn new(capacity: u64, own_headers: HeaderMap) -> Self {
        Self { store: Arc::new(Store::new(capacity)), own_headers: Arc::new(own_headers) }
    }

    /// Answers a request with a stored response, or with one from `service`.
    ///
    /// The bodies are type parameters because the gateway's own bodies need a connection, which the
    /// tests in paused time do not have.
    pub(crate) fn send<S, A, B>(
        &self,
        service: &S,
        request: Request<A>,
    ) -> BoxFuture<'static, ResponseResult<B>>
    where
        S: Service<Request<A>, Response = Response<B>, Error = Problem, Future: Send>,
        S: Clone + Send + 'static,
        A: Body + Send + 'static,
        B: Body<Data = Bytes, Error: Send> + Send + 'static,
    {
        if self.has_credentials(request.headers()) || !is_shareable(&request) {
            return Box::pin(pass(Arc::clone(&self.store), service.clone(), request));
        }

        let lookup = self.store.look_up(&request);
        let now = Instant::now();
        let usable = lookup
            .found
            .as_ref()
            .filter(|found| found.is_usable(now, found.grace.while_revalidate));
        let Some(stored) = usable else {
            return Box::pin(Miss::new(lookup, &request).answer(service.clone(), request));
        };

        let response = stored.response(request.headers(), now);
        let is_head = request.method() == Method::HEAD;
        if !stored.is_usable(now, Duration::ZERO) {
            Miss::new(lookup, &request).refresh(service.clone(), request);
        }
        Box::pin(async move { Ok(from_cache(response, is_head)) })
    }

    fn has_credentials(&self, headers: &HeaderMap) -> bool {
        // Ignore the headers that the route itself sets. Even if they are credentials, they are the
        // same for all clients. For the route's `Authorization`, `rules::lifetime` limits what is
        // stored.
        let mut names = headers.keys().filter(|name| !self.own_headers.contains_key(*name));
        names.any(|name| CREDENTIALS.iter().any(|word| name.as_str().contains(word)))
    }
}

/// Returns whether a response is a cache hit. Neither a hit nor a response that the gateway
/// generates itself has a body from an upstream, so the `Age` header is needed to tell the two
/// apart.
pub(crate) fn is_stored<B: Body>(response: &Response<CachedBody<B>>) -> bool {
    response.body().get_ref().is_none() && response.headers().contains_key(AGE)
}

/// Passes on a request that bypasses the cache. A successful write invalidates its URL.
async fn pass<S, A, B>(store: Arc<Store>, service: S, request: Request<A>) -> ResponseResult<B>
where
    S: Service<Request<A>, Response = Response<B>, Error = Problem>,
    B: Body,
{
    let changed = (!request.method().is_safe()).then(|| key::url(&request));
    let response = Oneshot::new(service, request).await?;

    // gRPC reports errors with status 200. If those counted, anyone could pose as a gRPC
    // client, and empty the cache just when the service is overloaded.
    let is_success = response.status() < StatusCode::BAD_REQUEST
        && grpc::status(response.headers()).is_none_or(|code| code == 0);
    if let Some(url) = changed.filter(|_| is_success) {
        store.invalidate(&url);
        for name in [LOCATION, CONTENT_LOCATION] {
            if let Some(url) = response.headers().get(name).and_then(|to| key::resolve(&url, to)) {
                store.invalidate(&url);
            }
        }
    }

    Ok(response.map(CachedBody::from))
}

/// Returns whether a request without credentials may get the same response as others.
fn is_shareable<A: Body>(request: &Request<A>) -> bool {
    let names = [RANGE, UPGRADE, IF_MATCH, IF_UNMODIFIED_SINCE, IF_RANGE];
    let is_special = names.iter().any(|name| request.headers().contains_key(name));
    // A request with a body bypasses the cache, because the response may depend on the body, which
    // is not part of the cache key. Do not trust a length that comes from the client: in HTTP/2, it
    // can announce an empty body and never end it, and so hold up all who wait for its response.
    let body = request.body();
    let is_announced = request.headers().contains_key(CONTENT_LENGTH);
    let has_body = !body.is_end_stream() && (is_announced || body.size_hint().exact() != Some(0));

    matches!(*request.method(), Method::GET | Method::HEAD) && !has_body && !is_special
}

/// Turns a stored response into the answer to a `GET` or a `HEAD`.
fn from_cache<B: Body>(mut response: Response<Bytes>, is_head: bool) -> Response<CachedBody<B>> {
    // Set `Content-Length` before removing the body for a `HEAD`, because the HTTP server can no
    // longer compute the length afterward.
    if is_head && !response.body().is_empty() {
        let length = response.body().len();
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
        response.body_mut().clear();
    }
    response.map(CachedBody::stored)
}
