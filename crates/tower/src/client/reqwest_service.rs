use std::any::Any;
use std::mem;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Body;
use reqwest::{Client, ResponseBuilderExt};
use tower::{BoxError, Service};

use crate::client::tracked_body::TrackedBody;
use crate::response_future::ResponseFuture;

/// A reqwest client wrapped as a tower service, for use with `Balanced` or other tower middleware.
/// It needs the `reqwest` feature.
///
/// For a policy alone, the [`reqwest-middleware` feature](crate::PolicyLayer#reqwest) is simpler.
///
/// ```no_run
/// # mod voussoir { pub use voussoir_breaker as breaker; pub use voussoir_tower as tower; }
/// use std::time::Duration;
/// use http::Request;
/// use reqwest::{Body, Client};
/// use tower::{ServiceBuilder, ServiceExt};
/// use voussoir::breaker::{Backoff, CircuitBreaker, Policy, Retry};
/// use voussoir::tower::{PolicyLayer, ReqwestService};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let backoff = Backoff::exponential(Duration::from_millis(50)).jitter();
/// let policy = Policy::builder()
///     .timeout(Duration::from_secs(5))
///     .attempt_timeout(Duration::from_secs(1))
///     .retry(Retry::new(backoff))
///     .breaker(CircuitBreaker::builder())
///     .build()?;
///
/// let client = ServiceBuilder::new()
///     .layer(PolicyLayer::new(policy))
///     .service(ReqwestService::new(Client::new()));
///
/// let request = Request::get("http://api.example/users/7").body(Body::default())?;
/// let response = client.clone().oneshot(request).await?;
/// // reqwest's response has methods such as `text` and `json`.
/// println!("{}", reqwest::Response::from(response).text().await?);
/// # Ok(())
/// # }
/// ```
///
/// To create the request with reqwest's request builder, convert the result:
/// `Request::try_from(client.get(url).bearer_auth(token).build()?)?`.
///
/// This service passes every body to reqwest as a stream, so reqwest never retries a request
/// itself, and does not follow status 307 or 308 for a request with a body.
#[derive(Clone, Debug)]
pub struct ReqwestService {
    client: Client,
}

impl ReqwestService {
    /// Creates a service that sends requests with `client`.
    pub const fn new(client: Client) -> Self {
        Self { client }
    }
}

impl<B> Service<Request<B>> for ReqwestService
where
    B: Body<Data: Into<Bytes>, Error: Into<BoxError>> + Send + Sync + 'static,
{
    type Response = Response<reqwest::Body>;
    type Error = reqwest::Error;
    type Future = ResponseFuture<reqwest::Body, reqwest::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), reqwest::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let client = self.client.clone();
        ResponseFuture::new(async move {
            let request = reqwest::Request::try_from(request.map(reqwest::Body::wrap))?;
            client.execute(request).await.map(into_http)
        })
    }
}

/// Returns the timeout of an `http::Request` that comes from reqwest's request builder.
pub(super) fn timeout_of(request: &dyn Any) -> Option<Duration> {
    let extensions = request.downcast_ref::<Request<reqwest::Body>>()?.extensions();
    if extensions.is_empty() {
        return None;
    }

    // reqwest stores the timeout in an extension whose type is private. To read it, copy the
    // extensions into a dummy request, and convert that into a `reqwest::Request`.
    let mut reader = Request::get("http://localhost/").body("").ok()?;
    reader.extensions_mut().clone_from(extensions);
    reqwest::Request::try_from(reader).ok()?.timeout().copied()
}

/// Converts a response, and keeps its URL in an extension for `reqwest::Response::from`.
pub(super) fn into_http(response: reqwest::Response) -> Response<reqwest::Body> {
    let mut with_url = Response::builder().url(response.url().clone());
    let url = with_url.extensions_mut().map_or_default(mem::take);

    let mut response = Response::from(response);
    response.extensions_mut().extend(url);
    response
}

/// Lets you convert a response from the client layers with `reqwest::Response::from`.
impl<B> From<TrackedBody<B>> for reqwest::Body
where
    B: Body<Data: Into<Bytes>, Error: Into<BoxError>> + Send + Sync + 'static,
{
    fn from(body: TrackedBody<B>) -> Self {
        Self::wrap(body)
    }
}
