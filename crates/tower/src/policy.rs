use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use dashmap::DashMap;
use http::header::HOST;
use http::request::Parts;
use http::{HeaderName, Method, Request, Response};
use http_body::Body;
use tower::{BoxError, Layer, Service};
use voussoir_breaker::{Policy, PolicyConfig};
use voussoir_core::internal::ReadClock;
use voussoir_core::{ConfigError, SystemClock};

use crate::classify::{Classify, DefaultClassifier};
use crate::error::RequestError;
use crate::policy_call::{Options, PolicyCall};
use crate::replay_body::ReplayBody;
use crate::response_future::ResponseFuture;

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
/// let backoff = Backoff::exponential(Duration::from_millis(50)).full_jitter();
/// let policy = Policy::builder()
///     .timeout(Duration::from_secs(5))
///     .retry(Retry::builder(backoff).max_attempts(3).build()?)
///     .breaker(CircuitBreaker::builder().build()?)
///     .attempt_timeout(Duration::from_secs(2))
///     .build()?;
/// let client = ServiceBuilder::new().layer(PolicyLayer::new(policy)).service(client);
///
/// let request = Request::get("http://api.example/users/7").body(Body::default())?;
/// let response = client.clone().oneshot(request).await?;
/// assert_eq!(response.into_body(), "hello");
/// # Ok(())
/// # }
/// ```
///
/// # Which requests are repeated?
///
/// | Request | Repeated after |
/// |---|---|
/// | `GET`, `HEAD`, `OPTIONS`, `TRACE`, `PUT`, `DELETE`, or any with the header `Idempotency-Key` | every failure, and hedged |
/// | others, such as `POST` | refused connections, and responses by which the server refused the request: 429, and `RESOURCE_EXHAUSTED` of gRPC |
///
/// To change this rule, use [`idempotent`](Self::idempotent). The option of the same name of the
/// policy does not count.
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
/// # use std::time::Duration;
/// use http::Request;
/// use tonic::body::Body;
/// use tonic::transport::Endpoint;
/// use tower::ServiceBuilder;
/// # use voussoir::breaker::{Backoff, Retry};
/// use voussoir::tower::{ReplayBody, RetryLayer};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let retry = Retry::builder(Backoff::fixed(Duration::from_millis(50))).build()?;
/// let channel = ServiceBuilder::new()
///     .layer(RetryLayer::new(retry).idempotent(|head| head.uri.path().contains("/Get")))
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
/// [`StopReason`](voussoir_breaker::StopReason) in its extensions.
///
/// # Deadlines
///
/// If the extensions of a request contain a [`Deadline`](voussoir_breaker::Deadline), such as that of a
/// [`TimeoutLayer`](crate::TimeoutLayer), no attempt takes longer. Each attempt tells gRPC servers how
/// long it waits, and other servers with [`timeout_header`](Self::timeout_header).
///
/// # Load shedding
///
/// The service is always ready, so tower's `LoadShed` has no effect outside it. Set a bulkhead in the
/// policy instead.
pub struct PolicyLayer<C = SystemClock> {
    policies: Policies<C>,
    options: Arc<Options>,
}

/// A [`PolicyLayer`] that only repeats failed requests.
///
/// ```
/// # mod voussoir { pub mod breaker { pub use voussoir_breaker::*; } pub mod tower { pub use voussoir_tower::*; } }
/// use std::time::Duration;
/// use voussoir::breaker::{Backoff, Retry, RetryBudget};
/// use voussoir::tower::RetryLayer;
///
/// // At most 20% more requests, so that an outage is not met with more load.
/// let budget = RetryBudget::ratio(0.2).build()?;
/// let backoff = Backoff::exponential(Duration::from_millis(50)).full_jitter();
/// let layer = RetryLayer::new(Retry::builder(backoff).max_attempts(3).budget(budget).build()?);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub type RetryLayer<C = SystemClock> = PolicyLayer<C>;

/// A [`PolicyLayer`] that only hedges: it sends a slow request again and takes the first response.
///
/// ```
/// # mod voussoir { pub mod breaker { pub use voussoir_breaker::*; } pub mod tower { pub use voussoir_tower::*; } }
/// use voussoir::breaker::Hedge;
/// use voussoir::tower::HedgeLayer;
///
/// // Repeats requests that take longer than 95% of the others.
/// let layer = HedgeLayer::new(Hedge::builder().quantile(0.95).build()?);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub type HedgeLayer<C = SystemClock> = PolicyLayer<C>;

enum Policies<C> {
    One(Policy<C>),
    ByHost(Arc<PolicyByHost<C>>),
}

struct PolicyByHost<C> {
    policies: DashMap<String, Policy<C>>,
    max_hosts: usize,
    create: Box<dyn Fn() -> Result<Policy<C>, ConfigError> + Send + Sync>,
    /// For hosts above `max_hosts`, and requests without a host.
    others: Policy<C>,
}

impl PolicyLayer {
    /// Creates a policy for each host, so that a host that fails does not affect others.
    ///
    /// Hosts above `max_hosts` share one policy.
    ///
    /// # Errors
    ///
    /// Returns an error if an option of `config` is out of range.
    pub fn by_host(config: PolicyConfig, max_hosts: usize) -> Result<Self, ConfigError> {
        let others = config.builder().build()?;
        let create = Box::new(move || config.builder().build());
        let policies = PolicyByHost { policies: DashMap::new(), max_hosts, create, others };
        Ok(Self::with(Policies::ByHost(Arc::new(policies))))
    }
}

impl<C> PolicyLayer<C> {
    /// Sends all requests with this policy, or with only a [`Retry`](voussoir_breaker::Retry) or a
    /// [`Hedge`](voussoir_breaker::Hedge).
    pub fn new(policy: impl Into<Policy<C>>) -> Self {
        Self::with(Policies::One(policy.into()))
    }

    fn with(policies: Policies<C>) -> Self {
        let options = Options {
            classifier: Arc::new(DefaultClassifier),
            idempotent: Arc::new(is_idempotent),
            replay_up_to: 64 * 1024,
            timeout_header: None,
        };
        Self { policies, options: Arc::new(options) }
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

    /// Tells servers in this header how many milliseconds an attempt waits. See
    /// [`TimeoutLayer::header`](crate::TimeoutLayer::header).
    pub fn timeout_header(self, name: HeaderName) -> Self {
        self.set(|options| options.timeout_header = Some(name))
    }

    fn policy_for(&self, request: &Parts) -> Policy<C> {
        match &self.policies {
            Policies::One(policy) => policy.clone(),
            Policies::ByHost(by_host) => by_host.get(request),
        }
    }
}

impl<C> PolicyByHost<C> {
    fn get(&self, request: &Parts) -> Policy<C> {
        let Some(host) = host(request) else { return self.others.clone() };
        if let Some(policy) = self.policies.get(host) {
            return policy.clone();
        }
        if self.policies.len() >= self.max_hosts {
            return self.others.clone();
        }
        // `by_host` has checked the configuration.
        let Ok(policy) = (self.create)() else { return self.others.clone() };
        self.policies.entry(host.to_owned()).or_insert(policy).clone()
    }
}

fn is_idempotent(request: &Parts) -> bool {
    const METHODS: [Method; 6] =
        [Method::GET, Method::HEAD, Method::OPTIONS, Method::TRACE, Method::PUT, Method::DELETE];
    METHODS.contains(&request.method) || request.headers.contains_key("idempotency-key")
}

impl<S, C> Layer<S> for PolicyLayer<C> {
    type Service = PolicyService<S, C>;

    fn layer(&self, inner: S) -> Self::Service {
        PolicyService { layer: self.clone(), inner }
    }
}

/// The service of a [`PolicyLayer`].
#[derive(Debug)]
pub struct PolicyService<S, C = SystemClock> {
    layer: PolicyLayer<C>,
    inner: S,
}

impl<S, A, B, C> Service<Request<A>> for PolicyService<S, C>
where
    S: Service<Request<ReplayBody<A>>, Response = Response<B>> + Clone + Send + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send,
    A: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    B: Send + 'static,
    C: ReadClock + Send + Sync + 'static,
{
    type Response = Response<B>;
    type Error = RequestError;
    type Future = ResponseFuture<B, RequestError>;

    // Each attempt waits for the service itself. If a request held a service that is ready while it
    // waits for the bulkhead, it could block a retry that has passed the bulkhead.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), RequestError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<A>) -> Self::Future {
        let (parts, body) = request.into_parts();
        let policy = self.layer.policy_for(&parts);
        let options = Arc::clone(&self.layer.options);
        let call = PolicyCall::new(self.inner.clone(), parts, body, options);
        ResponseFuture::new(call.run(&policy))
    }
}

impl<C> Clone for PolicyLayer<C> {
    fn clone(&self) -> Self {
        let policies = match &self.policies {
            Policies::One(policy) => Policies::One(policy.clone()),
            Policies::ByHost(policies) => Policies::ByHost(Arc::clone(policies)),
        };
        Self { policies, options: Arc::clone(&self.options) }
    }
}

impl<S: Clone, C> Clone for PolicyService<S, C> {
    fn clone(&self) -> Self {
        Self { layer: self.layer.clone(), inner: self.inner.clone() }
    }
}

impl<C> fmt::Debug for PolicyLayer<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PolicyLayer").finish_non_exhaustive()
    }
}

/// Returns the host that a request goes to.
fn host(request: &Parts) -> Option<&str> {
    match request.uri.authority() {
        Some(authority) => Some(authority.as_str()),
        None => request.headers.get(HOST)?.to_str().ok(),
    }
}
