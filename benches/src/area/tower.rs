//! Middleware, compared with that of `tower`, `tower_governor`, and `tower-resilience`.
//!
//! The layers wrap a service that does almost no work. The measured times include that service, so
//! several benchmarks show the service without a layer as their lower bound (the floor).

mod bulkhead;
mod policy;

use core::cell::Cell;
use core::convert::Infallible;
use core::future::{Future as _, Ready, ready};
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use core::pin::pin;
use core::task::{Context, Poll, Waker};

use axum::body::Body;
use axum::extract::ConnectInfo;
use http::{HeaderMap, Request, Response};
use parking_lot::Mutex;
use tower::util::{MapRequestLayer, ServiceFn};
use tower::{Layer, Service, service_fn};
use tower_governor::GovernorLayer;
use tower_governor::governor::GovernorConfigBuilder;
use voussoir::ratelimit::{Plan, RateLimiter, TokenBucket};
use voussoir::tower::{HeaderStyle, RateLimitLayer};

use super::Area;
use crate::harness::case::{Case, Contestant, Span, Timed};
use crate::harness::floor::Floor;
use crate::inputs::{Inputs, SplitMix, mix};

/// The benchmarks of middleware.
pub const AREA: Area = Area { name: "tower", about: "a request through a layer", cases };

fn cases(inputs: &Inputs) -> Vec<Case> {
    let mut cases = vec![
        rate_limit().allocations().into(),
        rate_limit_headers().into(),
        limited_ipv6_request(inputs).into(),
        refused_request().into(),
        headers().into(),
    ];
    cases.extend(bulkhead::cases());
    cases.push(policy::case());
    cases
}

/// The client address that requests have by default.
const CLIENT: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

/// A limit that denies no request, with a burst of 2^32 − 1 requests and then one per second.
const PLENTY: TokenBucket = TokenBucket::per_second(1).burst(u32::MAX);

fn rate_limit() -> Timed {
    let ours = RateLimitLayer::new(RateLimiter::new(PLENTY)).headers(HeaderStyle::None);
    let governor = GovernorConfigBuilder::default()
        .per_second(1)
        .burst_size(u32::MAX)
        .finish()
        .expect("the limit is valid");
    let governor = layered("tower_governor", &GovernorLayer::new(governor));
    Timed::new("rate limit", layered("voussoir", &ours), vec![governor])
        .floor(Floor::Custom(checked_by_hand))
        .single()
}

fn rate_limit_headers() -> Timed {
    let governor = GovernorConfigBuilder::default()
        .per_second(1)
        .burst_size(u32::MAX)
        .use_headers()
        .finish()
        .expect("the limit is valid");

    let governor = layered("tower_governor", &GovernorLayer::new(governor));
    let ours = layered("voussoir", &RateLimitLayer::new(RateLimiter::new(PLENTY)));
    Timed::new("rate limit with headers", ours, vec![governor])
        .floor(Floor::Custom(checked_by_hand))
        .single()
}

pub(super) fn limited_request(inputs: &Inputs) -> Timed {
    let address = |bits| Ipv4Addr::from_bits(bits as u32).into();
    many_clients("limited request by address, with headers", inputs, address)
}

/// Measures requests from IPv6 clients. Each client gets its own network, because our layer counts
/// a whole network as one client.
fn limited_ipv6_request(inputs: &Inputs) -> Timed {
    let address = |bits| Ipv6Addr::from_bits(0x2a02 << 112 | u128::from(bits) << 48 | 1).into();
    many_clients("limited request by IPv6 address, with headers", inputs, address)
}

/// Measures requests from many clients through our rate limit layer and `tower_governor`'s. Both
/// identify clients in their default way, and add rate limit headers. `address` turns random bits
/// into a client's address.
fn many_clients(name: &str, inputs: &Inputs, address: fn(u64) -> IpAddr) -> Timed {
    let clients = inputs.small as u64;
    let next_client = move || {
        let mut random = SplitMix::new(0);
        MapRequestLayer::new(move |mut request: Request<Body>| {
            let peer = request.extensions_mut().get_mut::<ConnectInfo<SocketAddr>>();
            peer.expect("each request has one").0.set_ip(address(mix(random.below(clients))));
            request
        })
    };

    let governor =
        GovernorConfigBuilder::default().per_second(1).burst_size(u32::MAX).use_headers().finish();
    let governor = GovernorLayer::new(governor.expect("the limit is valid"));
    let limiter = RateLimiter::new(PLENTY);

    let ours = layered("voussoir", &(next_client(), RateLimitLayer::new(limiter)));
    let peers = vec![layered("tower_governor", &(next_client(), governor))];
    Timed::new(name, ours, peers).single()
}

/// Measures requests that are denied, because the limit of one request per hour is used up. The
/// times include building each request, because a layer drops a denied request, so it cannot be
/// reused.
fn refused_request() -> Timed {
    // Despite its name, `per_second` takes the number of seconds between two requests.
    let governor =
        GovernorConfigBuilder::default().per_second(3600).burst_size(1).use_headers().finish();
    let governor = GovernorLayer::new(governor.expect("the limit is valid"));
    let ours = RateLimitLayer::new(RateLimiter::new(TokenBucket::per_hour(1)));

    let peers = vec![layered("tower_governor", &governor)];
    let case = Timed::new("refused request", layered("voussoir", &ours), peers);
    for contestant in case.contestants() {
        contestant.run(Span { first: 0, count: 1 });
    }
    case.denied().single()
}

/// Creates a contestant that only checks the limit, without any service.
fn check() -> Contestant {
    let limiter = RateLimiter::new(PLENTY);
    let client = CLIENT.to_string();
    Contestant::each("check", move |_| limiter.check(&client).is_allowed())
}

/// Creates a contestant that checks the limit inside the service, instead of in a layer.
fn checked_by_hand() -> Contestant {
    let limiter = RateLimiter::new(PLENTY);
    let client = CLIENT.to_string();
    let service = move |request| {
        let is_allowed = limiter.check(&client).is_allowed();
        assert!(is_allowed, "the limit is never used up");
        answer(request)
    };
    serving("by hand", service_fn(service))
}

fn without_layer() -> Contestant {
    serving("no layer", service())
}

/// Measures writing the rate limit headers for an allowed request.
fn headers() -> Timed {
    let limit = TokenBucket::per_minute(100);
    let plan = Plan::from(limit);
    let decision = RateLimiter::new(limit).check("all");
    let headers = Mutex::new(HeaderMap::new());

    let ours = Contestant::looping("voussoir", move |span| {
        let mut headers = headers.lock();
        let write = |_| {
            headers.clear();
            HeaderStyle::Draft11.write(&mut headers, &plan, decision);
            u64::from(headers.len() == 2)
        };
        span.indices().map(write).sum()
    });

    Timed::new("write the headers of a limit", ours, Vec::new())
        .floor(Floor::Custom(check))
        .single()
}

thread_local! {
    /// The previous operation's request, kept for reuse. A server has already parsed a request
    /// before a layer sees it, so creating one must not count toward the time.
    static REQUEST: Cell<Option<Request<Body>>> = const { Cell::new(None) };
}

fn request() -> Request<Body> {
    let mut request = Request::new(Body::empty());
    request.extensions_mut().insert(ConnectInfo(SocketAddr::from((CLIENT, 443))));
    request
}

/// The service behind the layers.
fn answer(request: Request<Body>) -> Answer {
    REQUEST.set(Some(request));
    ready(Ok(Response::new(Body::empty())))
}

type Answer = Ready<Result<Response<Body>, Infallible>>;

type Inner = ServiceFn<fn(Request<Body>) -> Answer>;

fn service() -> Inner {
    service_fn(answer)
}

/// Creates a contestant that sends requests through `layer`.
fn layered<L, B>(name: &str, layer: &L) -> Contestant
where
    L: Layer<Inner>,
    L::Service: Service<Request<Body>, Response = Response<B>> + Send + 'static,
{
    serving(name, layer.layer(service()))
}

/// Creates a contestant that sends requests to `service`.
fn serving<S, B>(name: &str, service: S) -> Contestant
where
    S: Service<Request<Body>, Response = Response<B>> + Send + 'static,
{
    let service = Mutex::new(service);
    Contestant::looping(name, move |span| {
        // Discard the stored request, because another case might have left one with a different
        // address.
        REQUEST.set(None);

        let mut service = service.lock();
        let mut context = Context::from_waker(Waker::noop());
        let serve = |_| {
            let request = REQUEST.take().unwrap_or_else(request);
            if !matches!(service.poll_ready(&mut context), Poll::Ready(Ok(()))) {
                return 0;
            }

            let mut response = pin!(service.call(request));
            let mut result = response.as_mut().poll(&mut context);
            if result.is_pending() {
                // Poll again, because `BulkheadLayer` yields once.
                result = response.poll(&mut context);
            }
            match result {
                Poll::Ready(Ok(response)) => u64::from(response.status().is_success()),
                _ => 0,
            }
        };
        span.indices().map(serve).sum()
    })
}
