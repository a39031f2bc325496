//! The layer that sends requests with a policy, and its options.

mod call;
mod permit;

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::header::HOST;
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderName, Request, Response};
use http_body::Body;
use tower::{BoxError, Layer, Service};
use voussoir_breaker::{Policy, PolicyRegistry};

use self::call::{Options, PolicyCall};
use crate::client::classify::{Classify, DefaultClassifier};
use crate::client::error::RequestError;
use crate::client::replay_body::ReplayBody;
use crate::client::tracked_body::TrackedBody;
use crate::request_fn::RequestFn;
use crate::response_future::ResponseFuture;
use crate::service::Layered;

/// Sends requests with a [`Policy`]: timeouts, retries, hedging, a circuit breaker, and a bulkhead, in
/// the right order.
///
/// ```
/// # mod voussoir { pub mod breaker { pub use voussoir_breaker::*; } pub mod tower { pub use voussoir_tower::*; } }
/// use std::time::Duration;
/// use http::{Request, Response};
/// use tower::{ServiceBuilder, ServiceExt, service_fn};
/// use voussoir::breaker::{Backoff, CircuitBreaker, Policy, Retry};
/// use voussoir::tower::{PolicyLayer, ReplayBody};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// // Use a client of hyper, reqwest, or tonic instead.
/// # type Body = http_body_util::Full<bytes::Bytes>;
/// let client = service_fn(|_: Request<ReplayBody<Body>>| async {
///     Ok::<_, std::io::Error>(Response::new("hello"))
/// });
///
/// let backoff = Backoff::exponential(Duration::from_millis(50)).jitter();
/// let policy = Policy::builder()
///     .timeout(Duration::from_secs(5))
///     .retry(Retry::new(backoff).max_attempts(3))
///     .breaker(CircuitBreaker::builder())
///     .attempt_timeout(Duration::from_secs(2))
///     .build()?;
/// let client = ServiceBuilder::new().layer(PolicyLayer::new(policy)).service(client);
///
/// let request = Request::get("http://api.example/users/7").body(Body::default())?;
/// let response = client.clone().oneshot(request).await?;
/// assert_eq!(response.into_body().into_inner(), "hello");
/// # Ok(())
/// # }
/// ```
///
/// # Which requests are repeated?
///
/// | Request | Repeated after |
/// |---|---|
/// | `GET`, `HEAD`, `OPTIONS`, `TRACE`, `PUT`, `DELETE` | every failure, and hedged |
/// | any with the header [`Idempotency-Key`](crate::IdempotencyLayer) | every failure, with the same key, but never hedged |
/// | others, such as `POST` | refused connections, and responses by which the server refused the request: 429, and `RESOURCE_EXHAUSTED` of gRPC, but not 503 or `UNAVAILABLE`, which proxies also send after a server got the request |
///
/// To change this rule, use [`idempotent`](Self::idempotent). The layer ignores
/// [`Retry::idempotent`](voussoir_breaker::Retry::idempotent), because it decides for each request.
///
/// The layer records the body of a request while it sends it. If the body is longer than
/// [`replay_up_to`](Self::replay_up_to), the request is sent only once. The service gets a
/// [`ReplayBody`], and must not repeat requests itself: for reqwest, set
/// `.retry(reqwest::retry::never())`. If it is not ready, the attempt waits for it.
///
/// # gRPC
///
/// Calls of gRPC are `POST` requests, and tonic needs its own type of body:
///
/// ```
/// # mod voussoir { pub mod breaker { pub use voussoir_breaker::*; } pub mod tower { pub use voussoir_tower::*; } }
/// use http::Request;
/// use tonic::body::Body;
/// use tonic::transport::Endpoint;
/// use tower::ServiceBuilder;
/// # use voussoir::breaker::Policy;
/// use voussoir::tower::{PolicyLayer, ReplayBody};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let policy = Policy::builder().build()?;
/// let channel = ServiceBuilder::new()
///     .layer(PolicyLayer::new(policy).idempotent(|head| head.uri.path().contains("/Get")))
///     .map_request(|request: Request<ReplayBody<Body>>| request.map(Body::new))
///     .service(Endpoint::from_static("http://api.example").connect_lazy());
/// let client = tonic::client::Grpc::new(channel); // or a generated client
/// # drop(client);
/// # Ok(())
/// # }
/// ```
///
/// If the layer refuses a call, the status of tonic has the code `UNKNOWN`. Its source is the
/// [`RequestError`].
///
/// # Results
///
/// If all attempts fail, the result is the last response or error. Such a response contains the
/// [`StopReason`](voussoir_breaker::StopReason) in its extensions. If the breaker opens while a retry waits, the
/// response is gone, and the error names its status.
///
/// # Deadlines
///
/// The timeouts of the policy end when the response headers arrive. The `attempt_timeout` starts again with
/// each part of the request body, but the `timeout` (30 s by default) does not: raise it for long uploads.
///
/// If the extensions of a request contain a [`Deadline`](voussoir_breaker::Deadline), such as that of a
/// [`TimeoutLayer`](crate::TimeoutLayer), no attempt takes longer. gRPC servers learn this deadline from
/// `grpc-timeout`. For other servers, see [`timeout_header`](Self::timeout_header).
///
/// # What counts as a failure?
///
/// The circuit breaker judges a response at the end of its [body](TrackedBody), or after 250 ms. A failure that the
/// caller may have caused, with a slow upload, a cancellation, or a short deadline, is
/// [`Abandoned`](voussoir_breaker::Outcome::Abandoned). Such calls never count for a failure rate, and they only open
/// the breaker while no other call succeeds. [`Outcome`](voussoir_breaker::Outcome) lists all cases.
///
/// # Load shedding
///
/// The service is always ready, so tower's `LoadShed` has no effect outside it. Set a bulkhead in the
/// policy instead. A slow upload holds its permit until the `timeout`, so give uploads a policy of their own.
#[derive(Clone)]
pub struct PolicyLayer {
    policy_for: RequestFn<Policy>,
    options: Arc<Options>,
}

impl PolicyLayer {
    /// Sends all requests with this policy.
    pub fn new(policy: Policy) -> Self {
        Self::with(Arc::new(move |_| policy.clone()))
    }

    /// Uses a separate policy for each host, so that a host that fails does not affect others.
    ///
    /// The name of a policy is the host in lower case, with its port if the request names one. A
    /// [registry](PolicyRegistry::builder) can have other options for some hosts, lists the hosts, and reports their
    /// events by name. With a [rate limit](voussoir_breaker::PolicyBuilder::rate_limit), each host has its own quota.
    pub fn by_host(policies: PolicyRegistry) -> Self {
        Self::with(Arc::new(move |request| policies.get(&host(request))))
    }

    fn with(policy_for: RequestFn<Policy>) -> Self {
        let options = Options {
            classifier: Arc::new(DefaultClassifier),
            idempotent: Arc::new(is_idempotent),
            replay_up_to: 64 * 1024,
            timeout_header: None,
        };
        Self { policy_for, options: Arc::new(options) }
    }

    fn set(mut self, change: impl FnOnce(&mut Options)) -> Self {
        change(Arc::make_mut(&mut self.options));
        self
    }

    /// Sets which responses and errors are failures.
    pub fn classify(self, classifier: impl Classify) -> Self {
        self.set(|options| options.classifier = Arc::new(classifier))
    }

    /// Sets which requests may be processed twice.
    pub fn idempotent(self, idempotent: impl Fn(&Parts) -> bool + Send + Sync + 'static) -> Self {
        self.set(|options| options.idempotent = Arc::new(idempotent))
    }

    /// Sets the number of bytes of a request body that are kept for other attempts, 64 KiB by default.
    pub fn replay_up_to(self, bytes: usize) -> Self {
        self.set(|options| options.replay_up_to = bytes)
    }

    /// Sets how many tokens each attempt of a request takes from the
    /// [rate limit](voussoir_breaker::PolicyBuilder::rate_limit) of its policy, 1 by default.
    ///
    /// `cost` can read a header, or an extension that you have added to the request.
    pub fn cost(self, cost: impl Fn(&Parts) -> u32 + Send + Sync + 'static) -> Self {
        let policy_for = self.policy_for;
        let with_cost = move |request: &Parts| policy_for(request).with_cost(cost(request));
        Self { policy_for: Arc::new(with_cost), ..self }
    }

    /// Tells servers in this header how many milliseconds an attempt waits. See
    /// [`TimeoutLayer::header`](crate::TimeoutLayer::header).
    ///
    /// A request with a body gets only the time until its own deadline, if it has one.
    pub fn timeout_header(self, name: HeaderName) -> Self {
        self.set(|options| options.timeout_header = Some(name))
    }
}

fn is_idempotent(request: &Parts) -> bool {
    request.method.is_idempotent() || request.headers.contains_key("idempotency-key")
}

impl<S> Layer<S> for PolicyLayer {
    type Service = Layered<Self, S>;

    fn layer(&self, inner: S) -> Self::Service {
        Layered { layer: self.clone(), inner }
    }
}

impl<S, A, B> Service<Request<A>> for Layered<PolicyLayer, S>
where
    S: Service<Request<ReplayBody<A>>, Response = Response<B>> + Clone + Send + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send,
    A: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    B: Send + 'static,
{
    type Response = Response<TrackedBody<B>>;
    type Error = RequestError;
    type Future = ResponseFuture<TrackedBody<B>, RequestError>;

    // Each attempt waits for the service itself. If a request held a service that is ready while it
    // waits for the bulkhead, it could block a retry that has passed the bulkhead.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), RequestError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<A>) -> Self::Future {
        let (parts, body) = request.into_parts();
        let policy = (self.layer.policy_for)(&parts);
        let options = Arc::clone(&self.layer.options);
        let call = PolicyCall::new(self.inner.clone(), parts, body, options);
        ResponseFuture::new(async move { call.run(policy).await })
    }
}

impl fmt::Debug for PolicyLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PolicyLayer").finish_non_exhaustive()
    }
}

/// Returns the host that a request goes to, without the user.
fn host(request: &Parts) -> String {
    let authority = request.uri.authority().map(Authority::as_str);
    let authority =
        authority.or_else(|| request.headers.get(HOST)?.to_str().ok()).unwrap_or_default();
    authority.rsplit_once('@').map_or(authority, |(_, host)| host).to_ascii_lowercase()
}
