//! The layer that limits how often clients may send requests.

use std::borrow::Cow;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Once};
use std::task::{Context, Poll};

use http::request::Parts;
use http::{Request, Response};
use tower::{Layer, Service, ServiceExt};
use voussoir_ratelimit::{Answer, Decision, Key, Plan, RateLimit};

use crate::grpc;
use crate::request_fn::{KeyFn, RequestFn, RequestText};
use crate::response_future::ResponseFuture;
use crate::server::client_ip::{self, ClientSource, network::Network};
use crate::server::headers::{HeaderStyle, has_limit};
use crate::server::refusal::{Refusal, RefusalReason};
use crate::server::rules::{Rules, request::RuleRequest};
use crate::service::Layered;

/// Limits how often clients may send requests. Answers the others with status 429 and the time after
/// which to retry.
///
/// ```
/// use axum::{Router, routing::get};
/// # mod voussoir { pub mod ratelimit { pub use voussoir_ratelimit::*; } pub mod tower { pub use voussoir_tower::*; } }
/// use voussoir::ratelimit::{RateLimiter, TokenBucket};
/// use voussoir::tower::RateLimitLayer;
///
/// let limiter = RateLimiter::new(TokenBucket::per_second(10).burst(100));
/// let app: Router = Router::new()
///     .route("/", get(|| async { "hello" }))
///     .layer(RateLimitLayer::new(limiter));
/// // Without the addresses of clients, all requests would get status 500.
/// let service = app.into_make_service_with_connect_info::<std::net::SocketAddr>();
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Which constructor?
///
/// | You limit | Use |
/// |---|---|
/// | each client by its address | [`new`](Self::new) |
/// | the whole service | [`by_key`](Self::by_key) with a constant key, such as `Some("all".into())` |
/// | each API key, user, or tenant | [`by_key`](Self::by_key) |
/// | requests by method, path, or header, with rules from a file | [`by_rules`](Self::by_rules) |
///
/// They take a limiter of this process, or one that counts in Redis. To change limits while the service runs, keep a
/// clone of the limiter, and call its `reconfigure`.
///
/// A request that a [`LeakyBucket`](voussoir_ratelimit::LeakyBucket) delays waits before it reaches
/// the service.
#[derive(Clone)]
pub struct RateLimitLayer {
    options: Arc<Options>,
}

#[derive(Clone)]
struct Options {
    limits: Limits,
    headers: HeaderStyle,
    clients: ClientSource,
    peer: RequestFn<Option<IpAddr>>,
    cost: Option<RequestFn<u32>>,
    attributes: Vec<(Box<str>, RequestText)>,
    plan: Option<RequestText>,
    shadow: bool,
    address_error: Arc<Once>,
}

#[derive(Clone)]
enum Limits {
    Address(Arc<dyn RateLimit>),
    Key(Arc<dyn RateLimit>, Arc<KeyFn>),
    Rules(Rules),
}

/// The decision on a request and its plan, or `None` if no limit applies.
type Decided = Option<(Decision, Plan)>;

impl RateLimitLayer {
    /// Limits each client by its address.
    ///
    /// The address is that of the connection. Behind proxies, also call [`clients`](Self::clients).
    /// With the feature `axum`, the layer finds it if you serve the router with
    /// `into_make_service_with_connect_info::<SocketAddr>()`. Otherwise, tell the layer with
    /// [`peer`](Self::peer). Requests without an address get status 500, and the first one writes an
    /// error to `tracing`. Otherwise, all clients would share one limit, and nobody would notice.
    pub fn new(limiter: impl RateLimit) -> Self {
        Self::with(Limits::Address(Arc::new(limiter)))
    }

    /// Limits requests by a text that `key` finds in the request or computes, such as the id of an account.
    ///
    /// Requests without a key get status 401. Check keys before you limit by them: otherwise,
    /// clients get a new limit with every key that they invent.
    ///
    /// ```
    /// # mod voussoir { pub mod ratelimit { pub use voussoir_ratelimit::*; } pub mod tower { pub use voussoir_tower::*; } }
    /// use http::request::Parts;
    /// use voussoir::ratelimit::{Plan, RateLimiter, TokenBucket};
    /// use voussoir::tower::RateLimitLayer;
    ///
    /// struct Account { id: u64, plan: String }
    ///
    /// /// Returns the account that an earlier layer has authenticated.
    /// fn account(request: &Parts) -> Option<&Account> {
    ///     request.extensions.get()
    /// }
    ///
    /// let limiter = RateLimiter::builder(Plan::new("free", TokenBucket::per_second(5)))
    ///     .plan(Plan::new("pro", TokenBucket::per_second(50)))
    ///     .build()?;
    /// let limits = RateLimitLayer::by_key(limiter, |request| Some(account(request)?.id.to_string().into()))
    ///     .plan(|request| Some(&account(request)?.plan));
    /// # Ok::<(), voussoir_ratelimit::ConfigError>(())
    /// ```
    pub fn by_key(
        limiter: impl RateLimit,
        key: impl Fn(&Parts) -> Option<Cow<'_, str>> + Send + Sync + 'static,
    ) -> Self {
        Self::with(Limits::Key(Arc::new(limiter), Arc::new(key)))
    }

    /// Limits requests by [`Rules`]. Rules that count by client need addresses, like [`new`](Self::new).
    ///
    /// In a nested router of axum, rules see paths without the prefix. Add the layer to the outer router to
    /// match whole paths.
    pub fn by_rules(rules: Rules) -> Self {
        Self::with(Limits::Rules(rules))
    }

    fn with(limits: Limits) -> Self {
        let options = Options {
            limits,
            headers: HeaderStyle::default(),
            clients: ClientSource::default(),
            peer: Arc::new(client_ip::peer),
            cost: None,
            attributes: Vec::new(),
            plan: None,
            shadow: false,
            address_error: Arc::new(Once::new()),
        };
        Self { options: Arc::new(options) }
    }

    fn set(mut self, change: impl FnOnce(&mut Options)) -> Self {
        change(Arc::make_mut(&mut self.options));
        self
    }

    /// Sets how to find the name of a request's [`Plan`]. Requests without a known plan get the first one. Rules use
    /// an [`attribute`](Self::attribute) instead.
    pub fn plan(self, plan: impl Fn(&Parts) -> Option<&str> + Send + Sync + 'static) -> Self {
        self.set(|options| options.plan = Some(Arc::new(plan)))
    }

    /// Finds clients behind proxies that you trust.
    pub fn clients(self, clients: ClientSource) -> Self {
        self.set(|options| options.clients = clients)
    }

    /// Sets how to find the address of the connection in the extensions of a request.
    ///
    /// A server of tonic needs this:
    ///
    /// ```
    /// # mod voussoir { pub mod ratelimit { pub use voussoir_ratelimit::*; } pub mod tower { pub use voussoir_tower::*; } }
    /// use tonic::transport::server::TcpConnectInfo;
    /// use voussoir::ratelimit::{RateLimiter, TokenBucket};
    /// use voussoir::tower::RateLimitLayer;
    ///
    /// let limiter = RateLimiter::new(TokenBucket::per_second(10).burst(100));
    /// let limits = RateLimitLayer::new(limiter).peer(|request| {
    ///     Some(request.extensions.get::<TcpConnectInfo>()?.remote_addr()?.ip())
    /// });
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn peer(self, peer: impl Fn(&Parts) -> Option<IpAddr> + Send + Sync + 'static) -> Self {
        self.set(|options| options.peer = Arc::new(peer))
    }

    /// Sets the cost of a request, 1 by default.
    pub fn cost(self, cost: impl Fn(&Parts) -> u32 + Send + Sync + 'static) -> Self {
        self.set(|options| options.cost = Some(Arc::new(cost)))
    }

    /// Lets rules use an attribute of the request, for example the plan of an authenticated
    /// customer.
    pub fn attribute(
        self,
        name: impl Into<Box<str>>,
        value: impl Fn(&Parts) -> Option<&str> + Send + Sync + 'static,
    ) -> Self {
        self.set(|options| options.attributes.push((name.into(), Arc::new(value))))
    }

    /// Sets the headers that tell clients about their limits. With
    /// [`HeaderStyle::None`], only refusals contain a header.
    ///
    /// If several layers limit a request, the headers describe the innermost limit that decided.
    pub fn headers(self, headers: HeaderStyle) -> Self {
        self.set(|options| options.headers = headers)
    }

    /// Lets all requests pass, to try out a limit. The limiter still notifies its observer.
    pub fn shadow(self) -> Self {
        self.set(|options| options.shadow = true)
    }
}

impl Options {
    fn check(&self, request: &Parts) -> Result<Answer<Decided>, RefusalReason> {
        let cost = self.cost.as_ref().map_or(1, |cost| cost(request));
        let plan = self.plan.as_ref().and_then(|plan| plan(request)).unwrap_or_default();
        let answer = match &self.limits {
            Limits::Address(limiter) => {
                let client = self.client(request).ok_or(RefusalReason::AddressMissing)?;
                client.with_text(|key| limiter.check(&Key::new(key).with_plan(plan), cost))
            }
            Limits::Key(limiter, key) => {
                let key = key(request).ok_or(RefusalReason::KeyMissing)?;
                limiter.check(&Key::new(&*key).with_plan(plan), cost)
            }
            Limits::Rules(rules) => {
                let (client, attributes) = (self.client(request), &self.attributes);
                return rules.check(&RuleRequest { parts: request, client, attributes }, cost);
            }
        };
        Ok(match answer {
            Answer::Now(decided) => Answer::Now(Some(decided)),
            later => Answer::later(async { Some(later.await) }),
        })
    }

    fn client(&self, request: &Parts) -> Option<Network> {
        let address = self.clients.address((self.peer)(request), &request.headers)?;
        Some(self.clients.network(address))
    }

    /// Tells the operator once why all requests fail.
    fn log(&self, reason: RefusalReason) {
        if reason == RefusalReason::AddressMissing {
            self.address_error
                .call_once(|| tracing::error!(target: "voussoir::tower", "{NO_ADDRESS}"));
        }
    }
}

const NO_ADDRESS: &str = "the rate limit found no client address: with the feature `axum`, serve \
    `app.into_make_service_with_connect_info::<SocketAddr>()`; with other servers, call `RateLimitLayer::peer`";

impl<S> Layer<S> for RateLimitLayer {
    type Service = Layered<Self, S>;

    fn layer(&self, inner: S) -> Self::Service {
        Layered { layer: self.clone(), inner }
    }
}

impl<S, A, B> Service<Request<A>> for Layered<RateLimitLayer, S>
where
    S: Service<Request<A>, Response = Response<B>> + Clone + Send + 'static,
    S::Future: Send,
    A: Send + 'static,
    B: Default + 'static,
{
    type Response = Response<B>;
    type Error = S::Error;
    type Future = ResponseFuture<B, S::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    // Decide here and not in `poll_ready`: callers may never use a service that is ready.
    fn call(&mut self, request: Request<A>) -> Self::Future {
        let options = &*self.layer.options;
        let Options { headers: style, shadow, .. } = *options;
        let (parts, body) = request.into_parts();
        let answer = options.check(&parts).inspect_err(|reason| options.log(*reason));
        let request = || Request::from_parts(parts, body);
        match answer {
            // Most requests need neither a wait nor a clone of the service.
            Ok(Answer::Now(Some((decision, plan))))
                if decision.is_allowed() && decision.delay().is_zero() && !shadow =>
            {
                ResponseFuture::new(with_headers(self.inner.call(request()), style, decision, plan))
            }
            answer => ResponseFuture::new(wait_or_refuse(
                self.take_ready(),
                request(),
                answer,
                style,
                shadow,
            )),
        }
    }
}

async fn wait_or_refuse<S, A, B: Default>(
    service: S,
    request: Request<A>,
    answer: Result<Answer<Decided>, RefusalReason>,
    style: HeaderStyle,
    shadow: bool,
) -> Result<Response<B>, S::Error>
where
    S: Service<Request<A>, Response = Response<B>>,
{
    let is_grpc = grpc::is_grpc(request.method(), request.version(), request.headers());
    let decided = match answer {
        Ok(answer) => answer.await.filter(|_| !shadow),
        Err(_) if shadow => None,
        Err(reason) => return Ok(Refusal::new(reason, None).response(is_grpc)),
    };
    // A connection may close during a wait, so `oneshot` checks again whether the service is ready.
    let response = service.oneshot(request);
    let Some((decision, plan)) = decided else { return response.await };
    if let Err(denied) = decision.into_result() {
        let mut response =
            Refusal::new(RefusalReason::RateLimited, denied.retry_after()).response(is_grpc);
        style.write(response.headers_mut(), &plan, decision);
        return Ok(response);
    }
    if !decision.delay().is_zero() {
        tokio::time::sleep(decision.delay()).await;
    }
    with_headers(response, style, decision, plan).await
}

async fn with_headers<B, E>(
    response: impl Future<Output = Result<Response<B>, E>>,
    style: HeaderStyle,
    decision: Decision,
    plan: Plan,
) -> Result<Response<B>, E> {
    let mut result = response.await;
    // Keep the headers of a limit inside this one, which may have refused the request.
    if let Ok(response) = &mut result
        && style != HeaderStyle::None
        && !has_limit(response.headers())
    {
        style.write(response.headers_mut(), &plan, decision);
    }
    result
}

impl fmt::Debug for RateLimitLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RateLimitLayer")
            .field("headers", &self.options.headers)
            .finish_non_exhaustive()
    }
}
