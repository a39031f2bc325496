//! A test service that sits behind a cache, and counts the requests that get past the cache.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use axum::body::Body;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::BodyExt;
use tower::service_fn;
use tower::util::BoxCloneSyncService;

use crate::cache::{CachedBody, ResponseCache};
use crate::protocol::problem::Problem;

pub(crate) type Reply = Result<Response<Body>, Problem>;

/// A service behind a cache.
#[derive(Clone)]
pub(crate) struct Origin {
    pub(crate) cache: ResponseCache,
    calls: Arc<AtomicUsize>,
    service: BoxCloneSyncService<Request<Body>, Response<Body>, Problem>,
}

/// A response with its whole body.
#[derive(Clone, Debug)]
pub(crate) struct FullResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: String,
}

impl Origin {
    /// Creates a service that calls `answer` with each request and its sequence number, starting at
    /// 1.
    pub(crate) fn new<F>(
        answer: impl Fn(Request<Body>, usize) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Reply> + Send + 'static,
    {
        Self::with_cache(cache(16 << 20), answer)
    }

    pub(crate) fn with_cache<F>(
        cache: ResponseCache,
        answer: impl Fn(Request<Body>, usize) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Reply> + Send + 'static,
    {
        let calls = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&calls);
        let service = service_fn(move |request| answer(request, count.fetch_add(1, Relaxed) + 1));

        // Box the service, so that the cache is compiled once instead of once per test.
        let service = BoxCloneSyncService::new(service);
        Self { cache, calls, service }
    }

    /// Returns the number of requests that reached the service.
    pub(crate) fn calls(&self) -> usize {
        self.calls.load(Relaxed)
    }

    /// Removes the responses for a URL without its scheme, as a successful write does.
    pub(crate) fn invalidate(&self, url: &str) {
        self.cache.store.invalidate(url);
    }

    /// Sends a request. Like the gateway, this moves the URL's host into the `Host` header.
    pub(crate) async fn send(
        &self,
        method: Method,
        url: &str,
        headers: &str,
    ) -> Result<Response<CachedBody<Body>>, Problem> {
        let url: Uri = url.parse().unwrap();
        let mut request = Request::new(Body::empty());
        *request.method_mut() = method;
        *request.uri_mut() = url.path_and_query().unwrap().clone().into();
        *request.headers_mut() = parse(headers);
        if let Some(host) = url.host() {
            request.headers_mut().insert("host", host.parse().unwrap());
        }
        self.call(request).await
    }

    pub(crate) async fn call(
        &self,
        request: Request<Body>,
    ) -> Result<Response<CachedBody<Body>>, Problem> {
        self.cache.send(&self.service, request).await
    }

    /// Sends a `GET` request for `http://api.example/`, with headers such as
    /// `accept: text/html | cookie: a=b`.
    pub(crate) async fn get(&self, headers: &str) -> FullResponse {
        self.get_url("http://api.example/", headers).await
    }

    pub(crate) async fn get_url(&self, url: &str, headers: &str) -> FullResponse {
        read(self.send(Method::GET, url, headers).await.unwrap()).await
    }
}

impl FullResponse {
    /// Returns the value of a header, or an empty string.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}

pub(crate) fn cache(capacity: u64) -> ResponseCache {
    ResponseCache::new(capacity, HeaderMap::new())
}

pub(crate) async fn read(response: Response<CachedBody<Body>>) -> FullResponse {
    let (head, body) = response.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let body = String::from_utf8(body.to_vec()).unwrap();
    FullResponse { status: head.status, headers: head.headers, body }
}

/// Creates a response with headers such as `cache-control: max-age=60 | etag: "a"`.
pub(crate) fn reply(status: u16, headers: &str, body: impl Into<Body>) -> Response<Body> {
    let mut response = Response::new(body.into());
    *response.status_mut() = StatusCode::from_u16(status).unwrap();
    *response.headers_mut() = parse(headers);
    response
}

pub(crate) fn parse(headers: &str) -> HeaderMap {
    let lines = headers.split('|').map(str::trim).filter(|line| !line.is_empty());
    let lines = lines.map(|line| {
        let (name, value) = line.split_once(':').unwrap();
        let name: HeaderName = name.trim().parse().unwrap();
        (name, HeaderValue::from_bytes(value.trim().as_bytes()).unwrap())
    });
    // Use `append`, so that a repeated header name keeps all of its values.
    lines.fold(HeaderMap::new(), |mut headers, (name, value)| {
        headers.append(name, value);
        headers
    })
}
