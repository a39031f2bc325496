//! The way of a request through the cache: a stored response, or a request to the service whose response is stored
//! while it is sent.

mod body;
mod key;
mod rules;
mod store;
mod stored;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::header::{
    AUTHORIZATION, CACHE_CONTROL, IF_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, PRAGMA, RANGE, UPGRADE,
};
use http::{Method, Request, Response, StatusCode};
use http_body::Body;
use tokio::runtime::Handle;
use tower::util::Oneshot;
use tower::{Layer, Service};
use voussoir_core::Clock;
use voussoir_core::internal::timeout;

pub use self::body::CachedBody;
use self::rules::{check_conditions, directive};
use self::store::{Lookup, Store};
use self::stored::{Grace, StoredResponse};
use crate::response_future::ResponseFuture;
use crate::service::Layered;

/// The longest time of a refresh. No client waits for it, so no client can end it.
const REFRESH_TIME: Duration = Duration::from_secs(60);

/// Caches responses to `GET` requests, as HTTP allows it (RFC 9111).
///
/// The service says in `Cache-Control` or `Expires` how long a response is valid. That time begins with the request,
/// or at the response's `Date` or `Age` if they are older.
///
/// ```
/// use std::time::Duration;
/// use axum::http::header::CACHE_CONTROL;
/// use axum::{Router, routing::get};
/// # mod voussoir { pub mod tower { pub use voussoir_tower::*; } }
/// use voussoir::tower::CacheLayer;
///
/// // 64 MiB of responses, which stay in use for 10 minutes if the service fails.
/// let responses = CacheLayer::new(64 << 20).stale_if_error(Duration::from_secs(600));
///
/// let prices = get(|| async { ([(CACHE_CONTROL, "max-age=10")], "expensive to compute") });
/// let app: Router = Router::new().route("/prices", prices).layer(responses);
/// ```
///
/// **Requests never wait for each other**, so a slow or failing client harms no other. While a response is missing,
/// all requests for it reach the service. To protect an expensive handler, set
/// [`stale_while_revalidate`](Self::stale_while_revalidate), or load its data through a `Cache`.
///
/// # What is never shared
///
/// * Responses to requests with `Authorization`, `Range`, `no-store`, or a body.
/// * Responses with `private`, `no-store`, `no-cache`, `proxy-revalidate`, `Set-Cookie`, or `Vary: *`, and those that
///   do not say how long they are valid.
/// * Event streams, incomplete responses, and responses that are larger than a sixteenth of the cache.
///
/// **All other responses with a `max-age` are shared**, also if the request has a cookie or an API key in another
/// header. If a response depends on such a header or on the client's address, name the header in `Vary`, or send
/// `private`.
///
/// # Headers of clients
///
/// * Clients cannot demand a new response: the layer removes `Cache-Control` and `Pragma` from the requests that it
///   could answer.
/// * `Host`, `Forwarded`, and all `X-Forwarded-*` headers are a part of the key, except for the addresses in
///   `X-Forwarded-For` and `Forwarded`, which differ for each client.
/// * The cache answers `If-None-Match` and `If-Modified-Since` with status 304. It also sends these headers to the
///   service to find out whether an old response is still valid.
///
/// A successful `POST`, `PUT`, `PATCH`, or `DELETE` removes the responses for its URL.
///
/// Each requested URL takes room, also if its response is not stored. URLs that are requested once do not evict
/// popular responses, but a client that repeats many URLs can. So put a rate limit in front of the cache.
///
/// # Rewritten paths
///
/// Services with different paths can share a cache, also if axum's `nest` removes the prefixes of the paths and
/// the feature `axum` is enabled. If another layer rewrites paths, each service needs its own cache.
#[derive(Clone, Debug)]
pub struct CacheLayer {
    store: Arc<Store>,
    grace: Grace,
    clock: Clock,
}

impl CacheLayer {
    /// Creates a cache for `capacity` bytes. With 0, it stores nothing.
    ///
    /// Bodies are copied while they are sent. These copies hold up to 64 KiB each, plus `capacity` bytes for all of
    /// them together. A body that does not fit is sent without being stored.
    pub fn new(capacity: u64) -> Self {
        Self {
            store: Arc::new(Store::new(capacity)),
            grace: Grace::default(),
            clock: Clock::system(),
        }
    }

    /// Serves responses for up to `grace` after their time, while one request in the background asks for a new one.
    /// The default is 0, because only the service knows whether old data is acceptable.
    ///
    /// The directive `stale-while-revalidate` of a response takes precedence. Responses with `must-revalidate` or
    /// `s-maxage` are never served after their time.
    #[must_use]
    pub fn stale_while_revalidate(mut self, grace: Duration) -> Self {
        self.grace.while_revalidate = grace;
        self
    }

    /// Serves responses for up to `grace` after their time, if the service fails or answers with status 500, 502, 503,
    /// or 504. The default is 0.
    ///
    /// The directive `stale-if-error` of a response takes precedence, and the exceptions of
    /// [`stale_while_revalidate`](Self::stale_while_revalidate) apply.
    #[must_use]
    pub fn stale_if_error(mut self, grace: Duration) -> Self {
        self.grace.if_error = grace;
        self
    }

    /// Sets the clock by which responses age. With [`Clock::wall`], they also age while the machine is suspended.
    #[must_use]
    pub fn clock(self, clock: impl Into<Clock>) -> Self {
        Self { clock: clock.into(), ..self }
    }

    /// Removes all responses for a URL, given without its scheme and with its host in lower case, for example
    /// `api.example/users?page=2`. In a nested router of axum, leave out the prefix.
    ///
    /// Later requests also do not get the responses that the service is creating at this moment.
    pub fn invalidate(&self, url: &str) {
        self.store.invalidate(url);
    }

    /// Passes on a request that the cache cannot answer.
    async fn pass<S, A, B>(self, service: S, request: Request<A>) -> Answer<B, S::Error>
    where
        S: Service<Request<A>, Response = Response<B>>,
    {
        let changed = (!request.method().is_safe()).then(|| key::url(&request));
        let response = Oneshot::new(service, request).await?;
        if let Some(url) = changed.filter(|_| response.status() < StatusCode::BAD_REQUEST) {
            self.invalidate(&url);
        }
        Ok(response.map(CachedBody::from))
    }

    /// Requests a missing or old response from the service.
    async fn fetch<S, A, B>(
        self,
        service: S,
        mut request: Request<A>,
        lookup: Lookup,
    ) -> Answer<B, S::Error>
    where
        S: Service<Request<A>, Response = Response<B>>,
        B: Body<Data = Bytes>,
    {
        let (client, sent) = (request.headers().clone(), self.clock.now());
        // A cache behind this one must not be told to return an old response, or none at all.
        request.headers_mut().remove(CACHE_CONTROL);
        request.headers_mut().remove(PRAGMA);
        if let Some(old) = &lookup.found {
            old.write_validators(request.headers_mut());
        }
        let result = Oneshot::new(service, request).await;
        let now = self.clock.now();
        let has_failed =
            result.as_ref().map_or(true, |it| matches!(it.status().as_u16(), 500 | 502..=504));
        if has_failed
            && let Some(old) =
                lookup.find(&client).filter(|old| old.is_usable(now, old.grace.if_error))
        {
            return Ok(old.response(&client, now).map(CachedBody::stored));
        }
        let response = result?;
        let confirmed =
            lookup.found.as_ref().filter(|_| response.status() == StatusCode::NOT_MODIFIED);
        if let Some(old) = confirmed {
            let response = old.confirmed_by(response.headers());
            let new = StoredResponse::new(&response, sent..now, self.grace);
            if let Some(insertion) = lookup.replace(&client, response.status(), new) {
                insertion.finish(response.body().clone());
            }
            return Ok(check_conditions(response, &client).map(CachedBody::stored));
        }
        let new = StoredResponse::new(&response, sent..now, self.grace);
        let insertion = lookup.replace(&client, response.status(), new);
        Ok(response.map(|body| CachedBody::copied(body, insertion)))
    }
}

type Answer<B, E> = Result<Response<CachedBody<B>>, E>;

impl<S> Layer<S> for CacheLayer {
    type Service = Layered<Self, S>;

    fn layer(&self, inner: S) -> Self::Service {
        Layered { layer: self.clone(), inner }
    }
}

impl<S, A, B> Service<Request<A>> for Layered<CacheLayer, S>
where
    S: Service<Request<A>, Response = Response<B>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send,
    A: Body + Send + 'static,
    B: Body<Data = Bytes, Error: Send> + Send + 'static,
{
    type Response = Response<CachedBody<B>>;
    type Error = S::Error;
    type Future = ResponseFuture<CachedBody<B>, S::Error>;

    /// Always ready: stored responses do not need the service. Other requests wait for it later.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<A>) -> Self::Future {
        let Self { layer, inner } = self;
        if !is_shareable(&request) {
            return ResponseFuture::new(layer.clone().pass(inner.clone(), request));
        }
        let (lookup, now) = (layer.store.look_up(&request), layer.clock.now());
        let usable = lookup
            .found
            .as_ref()
            .filter(|found| found.is_usable(now, found.grace.while_revalidate));
        let Some(stored) = usable else {
            return ResponseFuture::new(layer.clone().fetch(inner.clone(), request, lookup));
        };
        let response = stored.response(request.headers(), now);
        if !stored.is_usable(now, Duration::ZERO)
            && directive(request.headers(), "no-store").is_none()
            && let Ok(runtime) = Handle::try_current()
            && let Some(refresh) = stored.begin_refresh()
        {
            let (answer, clock) =
                (layer.clone().fetch(inner.clone(), request, lookup), layer.clock.clone());
            runtime.spawn(async move {
                let _ = timeout(&clock, REFRESH_TIME, pin!(read_into_cache(answer))).await;
                drop(refresh);
            });
        }
        ResponseFuture::new(async { Ok(response.map(CachedBody::stored)) })
    }
}

/// Returns whether this request may get the same response as others.
fn is_shareable<A: Body>(request: &Request<A>) -> bool {
    let is_special = [AUTHORIZATION, RANGE, UPGRADE, IF_MATCH, IF_UNMODIFIED_SINCE, IF_RANGE]
        .iter()
        .any(|name| request.headers().contains_key(name));
    // The response may depend on the body, which is not a part of the key.
    let body = request.body();
    let has_body = !body.is_end_stream() && body.size_hint().exact() != Some(0);
    request.method() == Method::GET && !has_body && !is_special
}

async fn read_into_cache<B: Body<Data = Bytes>, E>(answer: impl Future<Output = Answer<B, E>>) {
    let Ok(response) = answer.await else { return };
    let mut body = pin!(response.into_body());
    while body.is_being_copied() {
        poll_fn(|context| body.as_mut().poll_frame(context)).await;
    }
}
