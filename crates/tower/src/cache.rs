mod body;
mod key;
mod lookup;
mod stored;

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, Request, Response};
use http_body::Body;
use tower::{Layer, Service};
use voussoir_cache::{Cache, EntryOptions};
use voussoir_core::ConfigError;

pub use self::body::CachedBody;
use self::key::ResponseKey;
use self::stored::StoredResponse;
use crate::response_future::ResponseFuture;

/// Caches responses to `GET` requests, as HTTP allows it (RFC 9111).
///
/// The service says in `Cache-Control` or `Expires` how long a response is valid. If many clients need
/// a missing response at the same time, one request reaches the service.
///
/// ```
/// use std::time::Duration;
/// use axum::http::header::CACHE_CONTROL;
/// use axum::{Router, routing::get};
/// # mod voussoir { pub mod tower { pub use voussoir_tower::*; } }
/// use voussoir::tower::CacheLayer;
///
/// // 64 MiB of responses, which stay in use for 10 minutes if the service fails.
/// let responses = CacheLayer::new(64 << 20)?.stale_if_error(Duration::from_secs(600));
///
/// let prices = get(|| async { ([(CACHE_CONTROL, "max-age=10")], "expensive to compute") });
/// let app: Router = Router::new().route("/prices", prices).layer(responses);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # What is never shared
///
/// * Responses to requests with `Authorization`, `Range`, or a body.
/// * Responses with `private`, `no-store`, `no-cache`, `Set-Cookie`, or `Vary: *`, and those that do not
///   say how long they are valid.
/// * Incomplete responses, and those that are larger than a sixteenth of the cache.
/// * Event streams, and bodies of unknown length that take longer than a second.
///
/// Clients that wait for such a response then send their own requests to the service.
///
/// **All other responses with a `max-age` are shared**, also if the request has a cookie or an API key in
/// another header. If a response depends on such a header, name it in `Vary`, or send `private`.
///
/// # Validation
///
/// The cache answers `If-None-Match` and `If-Modified-Since` with status 304. It also sends these headers
/// to the service to find out whether an old response is still valid.
///
/// A successful `POST`, `PUT`, `PATCH`, or `DELETE` removes the responses for its URL.
///
/// # Rewritten paths
///
/// Services with different paths can share a cache, also if axum's `nest` removes the prefixes of the paths and
/// the feature `axum` is enabled. If another layer rewrites paths, each service needs its own cache.
#[derive(Clone)]
pub struct CacheLayer {
    entries: Cache<ResponseKey, Entry>,
    /// The numbers of invalidations. Each URL has one of the counters, and shares it with others.
    invalidations: Arc<[AtomicU64; 256]>,
    stale_while_revalidate: Duration,
    stale_if_error: Duration,
}

/// An entry of the cache.
#[derive(Clone, Debug)]
enum Entry {
    Stored(Arc<StoredResponse>),
    /// The responses for the URL depend on these headers of the request.
    Varies(Arc<[HeaderName]>),
    /// The last response must not be shared, so requests do not wait for each other.
    Unshared,
}

/// The service failed, answered with a 5xx status, or did not complete its response.
#[derive(Clone, Copy, Debug)]
struct ServiceFailed;

/// How long requests for a URL do not wait for each other after a response that must not be shared.
const UNSHARED_FOR: Duration = Duration::from_secs(10);

impl CacheLayer {
    /// Creates a cache for this number of bytes.
    ///
    /// # Errors
    ///
    /// Returns an error if the number is 0.
    pub fn new(capacity: u64) -> Result<Self, ConfigError> {
        let entries = Cache::builder(capacity)
            .weigher(|key: &ResponseKey, entry: &Entry| key.size() + entry.size())
            .entry_options(|key, entry| entry.options(key))
            .build()?;
        let invalidations = Arc::new([const { AtomicU64::new(0) }; 256]);
        let stale = Duration::ZERO;
        Ok(Self { entries, invalidations, stale_while_revalidate: stale, stale_if_error: stale })
    }

    /// Serves responses for up to `grace` after their time, while the cache requests a new one.
    ///
    /// The directive `stale-while-revalidate` of a response takes precedence. Responses with
    /// `must-revalidate`, `proxy-revalidate`, or `s-maxage` are never served after their time.
    pub fn stale_while_revalidate(self, grace: Duration) -> Self {
        Self { stale_while_revalidate: grace, ..self }
    }

    /// Serves responses for up to `grace` after their time, if the service fails or answers with a 5xx
    /// status.
    ///
    /// The directive `stale-if-error` of a response takes precedence, and the exceptions of
    /// [`stale_while_revalidate`](Self::stale_while_revalidate) apply.
    pub fn stale_if_error(self, grace: Duration) -> Self {
        Self { stale_if_error: grace, ..self }
    }

    /// Removes all responses for a URL, given without its scheme, for example `api.example/users?page=2`.
    /// In a nested router of axum, leave out the prefix.
    ///
    /// The cache also does not store responses to requests that the service is handling at this moment.
    pub fn invalidate(&self, url: &str) {
        // Before the removal: a load that does not see this change stores its response earlier.
        self.counter(url).fetch_add(1, Ordering::Relaxed);
        self.entries.invalidate_tag(url);
    }

    /// Returns the entry for a request with these headers, and its key.
    fn find(&self, url: &ResponseKey, headers: &HeaderMap) -> (ResponseKey, Option<Entry>) {
        match self.entries.get(url) {
            Some(Entry::Varies(names)) => {
                let key = url.variant(&names, headers);
                let entry = self.entries.get(&key);
                (key, entry)
            }
            entry => (url.clone(), entry),
        }
    }

    /// Returns a number that changes with each invalidation of the URL.
    fn invalidations_of(&self, url: &ResponseKey) -> u64 {
        self.counter(url.url()).load(Ordering::Relaxed)
    }

    fn counter(&self, url: &str) -> &AtomicU64 {
        let mut hasher = DefaultHasher::new();
        url.hash(&mut hasher);
        &self.invalidations[hasher.finish() as usize % self.invalidations.len()]
    }
}

impl Entry {
    fn is(&self, response: &Arc<StoredResponse>) -> bool {
        matches!(self, Self::Stored(stored) if Arc::ptr_eq(stored, response))
    }

    fn size(&self) -> u64 {
        match self {
            Self::Stored(response) => response.size(),
            Self::Varies(names) => size_of_val(&**names) as u64,
            Self::Unshared => 0,
        }
    }

    fn options(&self, key: &ResponseKey) -> EntryOptions {
        let ttl = match self {
            // Only the callers that waited for the load get the result.
            _ if key.is_load() => Duration::ZERO,
            Self::Stored(response) => response.keep_for(),
            Self::Varies(_) => return EntryOptions::new().tag(key.url()),
            Self::Unshared => UNSHARED_FOR,
        };
        EntryOptions::new().ttl(ttl).tag(key.url())
    }
}

impl<S> Layer<S> for CacheLayer {
    type Service = CacheService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        CacheService { layer: self.clone(), inner }
    }
}

impl fmt::Debug for CacheLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CacheLayer").field("bytes", &self.entries.weight()).finish_non_exhaustive()
    }
}

/// The service of a [`CacheLayer`].
#[derive(Clone, Debug)]
pub struct CacheService<S> {
    layer: CacheLayer,
    inner: S,
}

impl<S, A, B> Service<Request<A>> for CacheService<S>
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
        ResponseFuture::new(lookup::respond(self.layer.clone(), self.inner.clone(), request))
    }
}
