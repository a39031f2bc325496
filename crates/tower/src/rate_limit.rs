use std::fmt;
use std::future::Future;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use http::request::Parts;
use http::{HeaderMap, HeaderName, Response};
use tokio::time::sleep;
use tower::Layer;
use voussoir_core::ConfigError;
use voussoir_ratelimit::client_key::{ClientKey, ClientSource};
use voussoir_ratelimit::http::{HeaderStyle, QuotaPolicy, RateLimit};
use voussoir_ratelimit::rules::{RuleDecision, RuleRequest};

use crate::gate::{Admission, BoxFuture, Gate, Gated};
use crate::grpc;
use crate::peer;
use crate::refusal::{Refusal, RefusalReason};
use crate::request_fn::{RequestFn, RequestText};

/// Limits how often clients may send requests. Answers the others with status 429 and the time after
/// which to retry.
///
/// ```
/// use axum::{Router, routing::get};
/// # mod voussoir { pub mod ratelimit { pub use voussoir_ratelimit::*; } pub mod tower { pub use voussoir_tower::*; } }
/// use voussoir::ratelimit::{KeyedLimiter, TokenBucket};
/// use voussoir::tower::RateLimitLayer;
///
/// let limiter = KeyedLimiter::builder(TokenBucket::per_second(10).burst(100)).build()?;
/// let app: Router = Router::new()
///     .route("/", get(|| async { "hello" }))
///     .layer(RateLimitLayer::new(limiter));
/// // Without the addresses of clients, all of them would share one limit.
/// let service = app.into_make_service_with_connect_info::<std::net::SocketAddr>();
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Which constructor?
///
/// | You limit | Use |
/// |---|---|
/// | each client by its address | [`new`](Self::new) with a `KeyedLimiter` |
/// | the whole service | [`new`](Self::new) with a `Limiter` |
/// | each API key, user, or tenant | [`by_key`](Self::by_key) |
/// | requests by method, path, or header, with rules from a file | [`by_rules`](Self::by_rules) |
///
/// They take every type that implements [`RateLimit`]. To keep access to a limiter, for example to
/// change the plan of a customer, pass an `Arc` of it.
///
/// A request that a [`LeakyBucket`](voussoir_ratelimit::LeakyBucket) delays waits before it reaches
/// the service.
#[derive(Clone)]
pub struct RateLimitLayer {
    options: Arc<Options>,
}

#[derive(Clone)]
struct Options {
    check: Arc<CheckFn>,
    quotas: Vec<QuotaPolicy>,
    headers: HeaderStyle,
    clients: ClientSource,
    peer: RequestFn<Option<IpAddr>>,
    cost: Option<RequestFn<u32>>,
    attributes: Vec<(Box<str>, RequestText)>,
    shadow: bool,
}

/// Decides on a request with this cost.
type CheckFn = dyn Fn(&LimitedRequest<'_>, u32) -> Answer + Send + Sync;

/// The answer of a limiter.
enum Answer {
    Now(RuleDecision),
    /// The limiter asks a shared store.
    Later(BoxFuture<RuleDecision>),
}

impl Answer {
    fn of<F>(mut decision: F) -> Self
    where
        F: Future<Output = RuleDecision> + Send + Unpin + 'static,
    {
        // Local limiters are ready. The task polls other futures again, with its own waker.
        match Pin::new(&mut decision).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(decision) => Self::Now(decision),
            Poll::Pending => Self::Later(Box::pin(decision)),
        }
    }
}

impl RateLimitLayer {
    /// Limits each client by its address.
    ///
    /// The address is that of the connection. Behind proxies, also call [`clients`](Self::clients).
    /// With the feature `axum`, the layer finds it if you serve the router with
    /// `into_make_service_with_connect_info::<SocketAddr>()`. Otherwise, tell the layer with
    /// [`peer`](Self::peer). Requests without an address share one limit.
    pub fn new<L: RateLimit<ClientKey>>(limiter: L) -> Self {
        let quotas = limiter.quotas();
        let unknown = ClientKey::new(Ipv4Addr::UNSPECIFIED.into());
        Self::with(quotas, move |request, cost| {
            Answer::of(limiter.check_async(&request.client().unwrap_or(unknown), cost))
        })
    }

    /// Limits requests by a key that `key` finds in the request, such as an API key.
    ///
    /// Requests without a key get status 401. Check keys before you limit by them: otherwise,
    /// clients get a new limit with every key that they invent.
    ///
    /// ```
    /// # mod voussoir { pub mod ratelimit { pub use voussoir_ratelimit::*; } pub mod tower { pub use voussoir_tower::*; } }
    /// use std::sync::Arc;
    /// use voussoir::ratelimit::{KeyedLimiter, ReconfigureMode, Tiers, TokenBucket};
    /// use voussoir::tower::RateLimitLayer;
    ///
    /// let plans = Tiers::new([TokenBucket::per_second(5), TokenBucket::per_second(50)]);
    /// let limiter = Arc::new(KeyedLimiter::<String>::builder(plans).build()?);
    /// limiter.set_tier("key-of-ada", 1, ReconfigureMode::KeepUsed)?;
    ///
    /// let limits = RateLimitLayer::by_key(limiter, |request| {
    ///     request.headers.get("x-api-key")?.to_str().ok()
    /// })
    /// .names(["free", "pro"])?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn by_key<L, Q>(
        limiter: L,
        key: impl Fn(&Parts) -> Option<&Q> + Send + Sync + 'static,
    ) -> Self
    where
        L: RateLimit<Q>,
        Q: ?Sized + 'static,
    {
        let quotas = limiter.quotas();
        Self::with(quotas, move |request, cost| match key(request.parts) {
            Some(key) => Answer::of(limiter.check_async(key, cost)),
            None => Answer::Now(RuleDecision::new(0, None)),
        })
    }

    /// Limits requests by rules, usually with a
    /// [`RuleLimiter`](voussoir_ratelimit::rules::RuleLimiter).
    ///
    /// In a nested router of axum, rules see paths without the prefix. Add the layer to the outer router to
    /// match whole paths.
    ///
    /// ```
    /// # mod voussoir { pub mod ratelimit { pub use voussoir_ratelimit::*; } pub mod tower { pub use voussoir_tower::*; } }
    /// use voussoir::ratelimit::rules::{Rule, RuleKey, RuleLimiter, RuleOrder, RuleSet};
    /// use voussoir::tower::RateLimitLayer;
    ///
    /// // You can also read the rules from a file.
    /// let login = Rule::new("login", "5/min".parse()?, RuleKey::client()).path("/login".parse()?);
    /// let other = Rule::new("other", "100/s".parse()?, RuleKey::client());
    /// let rules = RuleSet::new(RuleOrder::FirstMatch, [login, other])?;
    /// let limits = RateLimitLayer::by_rules(RuleLimiter::builder(rules).build()?);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn by_rules<L>(limiter: L) -> Self
    where
        L: for<'a> RateLimit<dyn RuleRequest + 'a>,
    {
        let quotas = limiter.quotas();
        Self::with(quotas, move |request, cost| Answer::of(limiter.check_async(request, cost)))
    }

    fn with(
        quotas: Vec<QuotaPolicy>,
        check: impl Fn(&LimitedRequest<'_>, u32) -> Answer + Send + Sync + 'static,
    ) -> Self {
        let options = Options {
            check: Arc::new(check),
            quotas,
            headers: HeaderStyle::default(),
            clients: ClientSource::default(),
            peer: Arc::new(peer::address),
            cost: None,
            attributes: Vec::new(),
            shadow: false,
        };
        Self { options: Arc::new(options) }
    }

    fn set(mut self, change: impl FnOnce(&mut Options)) -> Self {
        change(Arc::make_mut(&mut self.options));
        self
    }

    /// Finds clients behind proxies that you trust.
    pub fn clients(self, clients: ClientSource) -> Self {
        self.set(|options| options.clients = clients)
    }

    /// Sets how to find the address of the connection in the extensions of a request.
    ///
    /// A server of tonic needs this, or all its clients share one limit:
    ///
    /// ```
    /// # mod voussoir { pub mod ratelimit { pub use voussoir_ratelimit::*; } pub mod tower { pub use voussoir_tower::*; } }
    /// use tonic::transport::server::TcpConnectInfo;
    /// use voussoir::ratelimit::{KeyedLimiter, TokenBucket};
    /// use voussoir::tower::RateLimitLayer;
    ///
    /// let limiter = KeyedLimiter::builder(TokenBucket::per_second(10).burst(100)).build()?;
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

    /// Sets the names of the limits in headers, for example of each tier. Without it, a single limit
    /// is called `default`, and others are numbered. Rules have names of their own.
    ///
    /// # Errors
    ///
    /// Returns an error if a name is empty, longer than 128 characters, or not printable ASCII.
    pub fn names<'a>(self, names: impl IntoIterator<Item = &'a str>) -> Result<Self, ConfigError> {
        let mut quotas = self.options.quotas.clone();
        for (quota, name) in quotas.iter_mut().zip(names) {
            *quota = quota.with_name(name)?;
        }
        Ok(self.set(|options| options.quotas = quotas))
    }

    /// Lets all requests pass, to try out a limit. The limiter still notifies its observer.
    pub fn shadow(self) -> Self {
        self.set(|options| options.shadow = true)
    }

    /// Returns the response to a denied request, or the permit of an allowed one.
    #[inline]
    fn judge<B: Default, E>(
        &self,
        decision: &RuleDecision,
        is_grpc: impl FnOnce() -> bool,
    ) -> Result<Permit, Result<Response<B>, E>> {
        let options = &self.options;
        if options.shadow {
            return Ok(None);
        }
        let writes = options.headers != HeaderStyle::None;
        if decision.is_allowed() {
            return Ok(writes.then(|| (self.clone(), *decision)));
        }
        let reason = if decision.is_key_missing() {
            RefusalReason::KeyMissing
        } else {
            RefusalReason::RateLimited
        };
        let mut response = Refusal::new(reason, decision.retry_after()).response(is_grpc());
        if writes {
            self.write_headers(decision, &mut response);
        }
        Err(Ok(response))
    }

    /// Returns how long a queue delays an allowed request.
    fn delay(&self, decision: &RuleDecision) -> Duration {
        let decision = decision.decision().filter(|_| !self.options.shadow);
        decision.map_or(Duration::ZERO, |decision| decision.delay())
    }

    fn write_headers<B>(&self, decision: &RuleDecision, response: &mut Response<B>) {
        let quota = decision.rule_index().and_then(|index| self.options.quotas.get(index));
        if let (Some(quota), Some(decision)) = (quota, decision.decision()) {
            self.options.headers.write(response.headers_mut(), &[(quota, decision)]);
        }
    }
}

/// Returns whether the headers describe a limit inside this one, which may have refused the request.
fn has_limit(headers: &HeaderMap) -> bool {
    const NAMES: [HeaderName; 2] =
        [HeaderName::from_static("ratelimit-policy"), HeaderName::from_static("x-ratelimit-limit")];
    NAMES.iter().any(|name| headers.contains_key(name))
}

/// The layer and the decision, if the response gets headers.
type Permit = Option<(RateLimitLayer, RuleDecision)>;

impl<B: Default, E> Gate<Response<B>, E> for RateLimitLayer {
    type Permit = Permit;

    fn admit(&self, request: &Parts) -> Admission<Permit, Result<Response<B>, E>> {
        let options = &*self.options;
        let cost = options.cost.as_ref().map_or(1, |cost| cost(request));
        let is_grpc = || grpc::is_grpc(&request.headers);
        let answer = (options.check)(&LimitedRequest { parts: request, options }, cost);
        if let Answer::Now(decision) = &answer
            && self.delay(decision).is_zero()
        {
            return match self.judge(decision, is_grpc) {
                Ok(permit) => Admission::Admitted(permit),
                Err(refused) => Admission::Refused(refused),
            };
        }
        let (layer, is_grpc) = (self.clone(), is_grpc());
        Admission::Waiting(Box::pin(async move {
            let decision = match answer {
                Answer::Now(decision) => decision,
                Answer::Later(decision) => decision.await,
            };
            sleep(layer.delay(&decision)).await;
            layer.judge(&decision, || is_grpc)
        }))
    }

    #[inline]
    fn finish(permit: Permit, mut result: Result<Response<B>, E>) -> Result<Response<B>, E> {
        if let (Some((layer, decision)), Ok(response)) = (permit, &mut result)
            && !has_limit(response.headers())
        {
            layer.write_headers(&decision, response);
        }
        result
    }
}

impl<S> Layer<S> for RateLimitLayer {
    type Service = Gated<Self, S>;

    fn layer(&self, inner: S) -> Self::Service {
        Gated::new(self.clone(), inner)
    }
}

impl fmt::Debug for RateLimitLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RateLimitLayer")
            .field("quotas", &self.options.quotas)
            .finish_non_exhaustive()
    }
}

/// A request as limiters see it.
struct LimitedRequest<'a> {
    parts: &'a Parts,
    options: &'a Options,
}

impl RuleRequest for LimitedRequest<'_> {
    fn method(&self) -> &str {
        self.parts.method.as_str()
    }

    fn path(&self) -> &str {
        self.parts.uri.path()
    }

    fn client(&self) -> Option<ClientKey> {
        let peer = (self.options.peer)(self.parts);
        self.options.clients.key_from(peer, &self.parts.headers)
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.parts.headers.get(name)?.to_str().ok()
    }

    fn attribute(&self, name: &str) -> Option<&str> {
        let (_, value) = self.options.attributes.iter().find(|(known, _)| **known == *name)?;
        value(self.parts)
    }
}
