//! The path of a request through the cache. `store` finds a response. Without a fresh one, the
//! request is a `miss`: it waits for another request in `flights`, or makes a `fetch`, whose `body`
//! is stored while it is sent.

mod body;
mod fetch;
mod flights;
mod key;
mod miss;
mod rules;
mod stats;
mod store;
mod stored;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{
    AUTHORIZATION, CONNECTION, CONTENT_LENGTH, CONTENT_LOCATION, COOKIE, IF_MATCH, IF_RANGE,
    IF_UNMODIFIED_SINCE, LOCATION, RANGE, UPGRADE,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body::Body;
use tower::util::Oneshot;
use tower::{Layer, Service};
use voussoir::time::Clock;

pub(crate) use self::body::CachedBody;
use self::miss::Miss;
pub(crate) use self::stats::CacheLayerStats;
use self::store::Store;
use self::stored::Grace;
use crate::protocol::grpc;

/// Middleware that caches HTTP responses (RFC 9111), and protects the service from cache stampedes.
///
/// **This layer is experimental**, because whether it is safe depends on the
/// [layers around it](crate::order).
///
/// This type needs the `tower-cache` feature (called `cache` in `voussoir-tower`). **With axum,
/// also enable `axum`**, or [nested routers can get each other's responses](#rewritten-paths).
///
/// Your service decides what is cached and for how long, by sending `Cache-Control` or `Expires`.
/// The layer stores responses to `GET` requests, and also uses them to answer `HEAD`:
///
///
/// **A cache hit skips any authentication behind this layer**, including axum's extractors.
/// Requests with `Authorization` or [cookies](#public-pages-and-cookies) therefore bypass the
/// cache. If your clients authenticate in another way, such as with `X-Api-Key`, exclude their
/// requests with [`bypass_if`](Self::bypass_if), or other clients can get their responses.
///
/// **The cache cannot see the `Set-Cookie`, `Vary`, or `Cache-Control` that an outer layer adds.**
/// Keep sessions off its routes, or it could give one new visitor's page and CSRF token to the
/// next. Users can also get each other's pages if an outer layer removes `Authorization`, or keeps
/// the tenant in a task-local value. See [where those layers go](crate::order).
///
/// # Why a bulkhead?
///
/// When a request takes too long, the cache cannot tell whether that one request is stuck or the
/// whole service is overloaded. It therefore lets more requests for the same URL through, after the
/// [`soft_timeout`](Self::soft_timeout) and [`max_wait`](Self::max_wait). If the service is
/// overloaded, those requests queue up, and can keep a database overloaded long after the original
/// fault is over.
///
/// A [`BulkheadLayer`](crate::BulkheadLayer) between the cache and the handler limits that queue.
/// Cache hits need no permit, and neither do requests that wait for another request's response. If
/// the bulkhead rejects a request, the cache serves a stale (expired) response instead, provided
/// that [`stale_if_error`](Self::stale_if_error) allows it.
///
/// We simulated a database table that is locked for a minute. With the setup above, other queries
/// on the same connection pool work again within 3 s. Without the bulkhead, they are still timing
/// out a minute later.
///
/// When you [choose the bulkhead's limit](voussoir_breaker::Bulkhead#choosing-the-limit), count all
/// requests that reach the service, including requests that cannot be cached.
///
/// # Request collapsing
///
/// When a popular response expires, only one request fetches a new response from the service, and
/// the other requests wait for it. This is called request collapsing, request coalescing, or single
/// flight. It applies to any URL whose last response was cacheable, even after an invalidation, and
/// separately to each `Vary` variant. The waiting requests read the new response from the cache, so
/// they never see a private response, or one that was already stale when they arrived.
///
/// If the fetch does not go smoothly, the layer reacts as follows:
///
/// | If the fetching request | Then the waiting requests |
/// |---|---|
/// | fails, or gets status 429 or 5xx | get a stale response if [`stale_if_error`](Self::stale_if_error) allows it. Otherwise, two of them call the service next. |
/// | gets a 4xx status other than 404 or 410, which may apply only to that client | keep waiting, while two of them call the service next. This wait counts toward the soft timeout, so it can end with a stale response. |
/// | takes longer than the [`soft_timeout`](Self::soft_timeout) | get a stale response if `stale_if_error` allows it. One more request calls the service, and others follow one by one, at intervals that double up to 4 s. |
/// | is canceled because its client disconnects | keep waiting, because the fetch continues in the background, with the time limit of a [background refresh](Self::stale_while_revalidate). After its soft timeout, the layer checks every second whether any request still waits, and cancels the fetch if none does. |
/// | has a client that reads slowly | are not held up, because the layer reads the body for them. |
/// | gets any other response that cannot be stored, or one whose body takes more than 1 s | all call the service. |
///
/// No request waits longer than [`max_wait`](Self::max_wait). Requests can also join a fetch only
/// until its response headers arrive, so a handler that sends them immediately, and does its work
/// while it streams the body, is not protected from a stampede.
///
/// Requests for a URL that the cache has not seen before are not collapsed, because the response
/// might turn out to be private. If most of your responses are cacheable, change that with
/// [`collapse_new_urls`](Self::collapse_new_urls). The layer also starts collapsing if a request
/// times out, unless its URL has had an uncacheable response in about the last 10 s, so that the
/// cache can fill even during an overload.
///
/// # What is never shared
///
/// The layer never stores:
///
/// * responses to `HEAD` requests, or to requests that have `Authorization`, `Cookie`, `Range`,
///   `Cache-Control: no-store`, or a body
/// * responses with `private`, `no-store`, `no-cache`, or `proxy-revalidate` in `Cache-Control`
/// * responses with `Set-Cookie`, `Vary: *`, or a malformed `Vary` header
/// * responses that do not say how long they are valid
/// * event streams, incomplete responses, and responses that are larger than a sixteenth of the
///   cache's capacity
///
/// **Expect any other response with a `max-age` to be shared between clients**, even if the request
/// has an API key in a header other than `Authorization`. If a response depends on such a header,
/// name that header in `Vary`. Alternatively, and for responses that depend on the client's
/// address, send `Cache-Control: private`, or keep the requests away from the cache with
/// [`bypass_if`](Self::bypass_if). Do the same for a page with a `Content-Security-Policy` nonce,
/// which must differ in each response.
///
/// # Public pages and cookies
///
/// A cookie can hold a login, so a request with any cookie bypasses the cache, even if the response
/// says `public` or `Vary: Cookie`. To cache public pages for browsers that send cookies, remove
/// the header in front of the cache, on those routes only.
///
/// **Keep your session layer off those routes**, rather than adding it to the whole router. It
/// would read the cookie before the header is removed, and pass the user on to the handler. A page
/// that greets one user by name would then be cached for everyone.
///
///
/// # Request headers
///
/// * Clients cannot force a refresh. If a request is of a kind that the cache can answer, the layer
///   removes its `Cache-Control` and `Pragma` headers.
/// * The URI and the `Host` header are part of the cache key exactly as they were sent, because a
///   service may treat `SHOP.example` differently from `shop.example`. HTTP/1 and HTTP/2 send the
///   host in different places, so their clients do not share responses.
/// * `Forwarded` and all `X-Forwarded-*` headers are part of the cache key, too. The client
///   addresses in `X-Forwarded-For` and `Forwarded` are left out, because they differ for each
///   client.
/// * A request bypasses the cache if its `Connection` header is anything but `close`, `keep-alive`,
///   or `upgrade`, because a proxy behind the cache would remove the headers that it names.
/// * The cache answers conditional requests (`If-None-Match` and `If-Modified-Since`) with status
///   304 if the client's copy is current. It does not revalidate its own copy, though: like nginx
///   by default, it fetches an expired response again in full.
///
/// # Expiry and eviction
///
/// A response's lifetime counts from when its request was sent to the service, or from an earlier
/// time if the response's `Date` or `Age` header shows that it is older.
///
/// A successful `POST`, `PUT`, `PATCH`, or `DELETE` removes the cached responses for its URL. It
/// does the same for the URLs in the response's `Location` and `Content-Location` headers, if they
/// are on the same host. A write that fails or is canceled removes nothing, even if it was
/// committed. Inside a nested axum router, the layer knows its URLs without the router's prefix, so
/// a header that includes the prefix leaves the old response in the cache.
///
/// Every URL that a client requests takes up space in the cache, even if its response is not
/// stored. URLs that are requested only once do not evict popular responses, but a client that
/// requests many URLs repeatedly can evict them. Put a rate limit in front of the cache to guard
/// against that.
///
/// # Conformance
///
/// The table shows how many of the [cache-tests.fyi](https://cache-tests.fyi) tests each cache
/// passes, using version 0.4.5 of the `http-cache-tests` npm package:
///
/// | Cache | Required, of 157 | Optimal, of 86 |
/// |---|---|---|
/// | `CacheLayer` | 112 | 43 |
/// | Varnish 7.1 | 106 | 40 |
/// | nginx 1.22 | 94 | 50 |
///
/// `CacheLayer` fails 45 required tests. Of those, 22 expect the cache to revalidate an expired
/// response, and twelve expect it to store responses with `Set-Cookie`, ranges, or statuses such as
/// 400 and 500. Seven expect an invalid or repeated `Age` header to make a response expire, and
/// four expect to get a response after the server has closed its connection. To repeat the
/// measurement, run this command in the repository:
///
/// ```sh
/// VOUSSOIR_LONG=1 cargo test --all-features -p voussoir-tower http_cache_tests -- --nocapture
/// ```
///
/// # Rewritten paths
///
/// Services at different paths can share one cache. If you use axum's `nest`, which strips a prefix
/// from the path, enable the `axum` feature so that the cache can see the original path. If any
/// other layer rewrites paths, give each service its own cache, or they could get each other's
/// responses.
#[derive(Clone)]
#[doc(alias = "coalescing", alias = "proxy_cache_lock")]
#[doc(alias = "stampede", alias = "single flight", alias = "thundering herd", alias = "HTTP cache")]
pub(crate) struct CacheLayer {
    store: Arc<Store>,
    grace: Grace,
    soft_timeout: Option<Duration>,
    max_wait: Option<Duration>,
    collapses_new_urls: bool,
    bypass: Option<Arc<dyn Fn(&Parts) -> bool + Send + Sync>>,
    clock: Clock,
}

impl CacheLayer {
    /// Creates a cache that holds up to `capacity` bytes. With a capacity of 0, it stores nothing.
    ///
    /// The layer needs some memory on top of `capacity`, because it copies each body while sending
    /// it to the client. Each unfinished copy may use 64 KiB, and beyond that, all copies together
    /// may use another `capacity` bytes. A body that does not fit is sent but not stored. If the
    /// layer reads a body ahead for waiting requests, that body counts twice until its own client
    /// has read it.
    pub(crate) fn new(capacity: u64) -> Self {
        Self {
            store: Arc::new(Store::new(capacity)),
            grace: Grace::default(),
            soft_timeout: None,
            max_wait: None,
            collapses_new_urls: false,
            bypass: None,
            clock: Clock::system(),
        }
    }

    /// Keeps serving a response for up to `grace` after it expires, while one background request
    /// refreshes it. The default is 0, because only your service knows whether stale data is
    /// acceptable.
    ///
    /// A `stale-while-revalidate` directive in a response's `Cache-Control` overrides this option.
    /// Responses with `must-revalidate` or `s-maxage` are never served stale. This option also does
    /// not apply to responses with `max-age=0`, which need the directive.
    ///
    /// The background request is canceled at its [`Deadline`](voussoir_breaker::Deadline). If it
    /// has no deadline, it may run for the longest of these times: 10 s, four times the latency of
    /// the last response, or twice the [soft timeout](Self::soft_timeout).
    #[must_use]
    pub(crate) fn stale_while_revalidate(mut self, grace: Duration) -> Self {
        self.grace.while_revalidate = grace;
        self
    }

    /// Falls back on a stale response when the service is failing, for up to `grace` after that
    /// response expired. The default is 0.
    ///
    /// The service counts as failing if it returns an error, responds with status 500, 502, 503, or
    /// 504, or takes longer than the [`soft_timeout`](Self::soft_timeout). In that last case, the
    /// slow request continues in the background if it is the one fetching the response for all
    /// clients. Any other slow request is canceled.
    ///
    /// **This option also applies to responses with `max-age=0`**, which the layer then stores only
    /// as a fallback. A response that is meant for one user therefore needs `private`, or another
    /// user could get it during an outage.
    ///
    /// A `stale-if-error` directive in a response's `Cache-Control` overrides this option.
    /// Responses with `must-revalidate` or `s-maxage` are never served stale.
    #[must_use]
    pub(crate) fn stale_if_error(mut self, grace: Duration) -> Self {
        self.grace.if_error = grace;
        self
    }

    /// Sets how long a fetch may take before the layer assumes that it is stuck. Requests then get
    /// a stale response if [`stale_if_error`](Self::stale_if_error) allows it, and one more request
    /// calls the service.
    ///
    /// The default is twice the latency of the URL's last response, but no less than 1 s and no
    /// more than 4 s.
    ///
    /// If the request has a [`Deadline`](voussoir_breaker::Deadline), the soft timeout is at most
    /// half of the time that is left, even if you set a longer one. A
    /// [`TimeoutLayer`](crate::TimeoutLayer) in front of the cache sets that deadline. If you use
    /// some other timeout, the cache cannot see it, so choose a soft timeout that is shorter.
    #[must_use]
    pub(crate) fn soft_timeout(self, time: Duration) -> Self {
        Self { soft_timeout: Some(time), ..self }
    }

    /// Sets how long a request waits for another request's response before it calls the service
    /// itself. A time of 0 turns [request collapsing](Self#request-collapsing) off.
    ///
    /// By default, a request waits until 1 s past its [`Deadline`](voussoir_breaker::Deadline), so
    /// it times out rather than adding to the load. A request without a deadline waits for 10 s or
    /// twice the [soft timeout](Self::soft_timeout), whichever is longer.
    ///
    /// Be careful with a `max_wait` that is shorter than your request timeout: it lets all the
    /// waiting requests through to a service that is already slow.
    #[must_use]
    pub(crate) fn max_wait(self, time: Duration) -> Self {
        Self { max_wait: Some(time), ..self }
    }

    /// [Collapses](Self#request-collapsing) requests even for a URL that the cache has not seen
    /// before, as Varnish does.
    ///
    /// The drawback shows when the first response cannot be stored. The requests that waited for it
    /// then have to call the service themselves, so they take twice as long. Later requests for
    /// that URL do not wait.
    #[must_use]
    pub(crate) fn collapse_new_urls(self) -> Self {
        Self { collapses_new_urls: true, ..self }
    }

    /// Bypasses the cache for every request for which `condition` returns `true`.
    ///
    /// As with requests that have an `Authorization` header, these requests always go to the
    /// service, and their responses are not stored. A successful write, such as a `POST`, still
    /// invalidates its URL.
    ///
    #[must_use]
    #[doc(alias = "proxy_cache_bypass", alias = "proxy_no_cache")]
    pub(crate) fn bypass_if(
        self,
        condition: impl Fn(&Parts) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self { bypass: Some(Arc::new(condition)), ..self }
    }

    /// Removes all cached responses for a URL.
    ///
    /// Write the URL without its scheme and with the host in lowercase, as in
    /// `api.example/users?page=2`. If the layer is inside a nested axum router, leave out the
    /// router's prefix.
    ///
    /// This also covers responses that the service is still producing, so a request that arrives
    /// after this call never gets one of those. Call it after you have committed the change, or a
    /// request in between can cache the old data again.
    #[doc(alias = "purge")]
    pub(crate) fn invalidate(&self, url: &str) {
        self.store.invalidate(url);
    }

    /// Returns the counts of hits, misses, and stale responses of this layer and its clones.
    pub(crate) fn stats(&self) -> CacheLayerStats {
        self.store.stats()
    }

    /// Passes on a request that bypasses the cache. A successful write invalidates its URL.
    async fn pass<S, A, B>(self, service: S, request: Request<A>) -> ResponseResult<B, S::Error>
    where
        S: Service<Request<A>, Response = Response<B>>,
        B: Body,
    {
        let changed = (!request.method().is_safe()).then(|| key::url(&request));
        let response = Oneshot::new(service, request).await?;

        // gRPC reports errors with status 200. If those counted, anyone could pose as a gRPC
        // client, and empty the cache just when the service is overloaded.
        let is_success = response.status() < StatusCode::BAD_REQUEST
            && grpc::status(response.headers()).is_none_or(|code| code == 0);
        if let Some(url) = changed.filter(|_| is_success) {
            self.invalidate(&url);
            for name in [LOCATION, CONTENT_LOCATION] {
                if let Some(url) =
                    response.headers().get(name).and_then(|to| key::resolve(&url, to))
                {
                    self.invalidate(&url);
                }
            }
        }

        Ok(response.map(CachedBody::from))
    }
}

impl fmt::Debug for CacheLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CacheLayer").field("store", &self.store).finish_non_exhaustive()
    }
}

type ResponseResult<B, E> = Result<Response<CachedBody<B>>, E>;

#[derive(Clone)]
pub(crate) struct Cached<S> {
    layer: CacheLayer,
    inner: S,
}

impl<S> Layer<S> for CacheLayer {
    type Service = Cached<S>;

    fn layer(&self, inner: S) -> Self::Service {
        Cached { layer: self.clone(), inner }
    }
}

impl<S, A, B> Service<Request<A>> for Cached<S>
where
    S: Service<Request<A>, Response = Response<B>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send,
    A: Body + Send + 'static,
    B: Body<Data = Bytes, Error: Send> + Send + 'static,
{
    type Response = Response<CachedBody<B>>;
    type Error = S::Error;
    type Future = BoxFuture<'static, ResponseResult<B, S::Error>>;

    /// Always ready: stored responses do not need the service. Other requests wait for it later.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<A>) -> Self::Future {
        let Self { layer, inner } = self;
        let counters = &layer.store.counters;

        let (head, body) = request.into_parts();
        let is_bypassed = layer.bypass.as_ref().is_some_and(|condition| condition(&head));
        let request = Request::from_parts(head, body);
        if is_bypassed || !is_shareable(&request) {
            counters.bypassed.increment();
            return Box::pin(layer.clone().pass(inner.clone(), request));
        }

        let mut lookup = layer.store.look_up(&request);
        if layer.collapses_new_urls {
            lookup.assume_shared();
        }

        let now = layer.clock.now();
        let usable = lookup
            .found
            .as_ref()
            .filter(|found| found.is_usable(now, found.grace.while_revalidate));
        let Some(stored) = usable else {
            counters.misses.increment();
            let miss = Miss::new(layer.clone(), lookup, &request);
            return Box::pin(miss.answer(inner.clone(), request));
        };

        let response = stored.response(request.headers(), now);
        let is_head = request.method() == Method::HEAD;
        if stored.is_usable(now, Duration::ZERO) {
            counters.hits.increment();
        } else {
            counters.stale_hits.increment();
            Miss::new(layer.clone(), lookup, &request).refresh(inner.clone(), request);
        }
        Box::pin(async move { Ok(from_cache(response, is_head)) })
    }
}

/// Returns whether this request may get the same response as others.
fn is_shareable<A: Body>(request: &Request<A>) -> bool {
    let names = [AUTHORIZATION, COOKIE, RANGE, UPGRADE, IF_MATCH, IF_UNMODIFIED_SINCE, IF_RANGE];
    let is_special = names.iter().any(|name| request.headers().contains_key(name));
    // A request with a body bypasses the cache, because the response may depend on the body, which
    // is not part of the cache key. Do not trust a length that comes from the client: in HTTP/2, it
    // can announce an empty body and never end it, and so hold up all who wait for its response.
    let body = request.body();
    let is_announced = request.headers().contains_key(CONTENT_LENGTH);
    let has_body = !body.is_end_stream() && (is_announced || body.size_hint().exact() != Some(0));

    matches!(*request.method(), Method::GET | Method::HEAD)
        && !has_body
        && !is_special
        && has_plain_connection(request.headers())
}

/// Returns whether the `Connection` header, if any, names no other header.
///
/// A service that forwards the request removes the headers that `Connection` names. If one of them
/// is part of the cache key, the key would no longer describe the request that was answered.
fn has_plain_connection(headers: &HeaderMap) -> bool {
    // A common nginx setup for WebSockets adds `Connection: upgrade` to every request. That removes
    // nothing, because a request that has an `Upgrade` header bypasses the cache anyway.
    let harmless = ["close", "keep-alive", "upgrade"];
    let mut lines = headers.get_all(CONNECTION).iter().map(HeaderValue::as_bytes);
    lines.all(|line| harmless.iter().any(|name| line.eq_ignore_ascii_case(name.as_bytes())))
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
