//! A handler for one method, and its limits.

use std::iter::{Once, once};
use std::time::Duration;

use axum::handler::Handler;
use axum::routing::{self, MethodRouter};
use http::Method;

use super::{Kind, Middleware, RouteLimits};

/// A handler for one method, and its limits. Create it with [`get`], [`post`], or a similar
/// function.
///
/// By default, a request costs 1 token of its client's rate limit, can have a body of up to 256
/// KiB, and must get its response within 30 s. The server reads the whole body before it calls the
/// handler, so a slow client cannot occupy a handler.
#[derive(Clone, Debug)]
#[must_use]
pub struct Route<S = ()> {
    /// `None` means all methods.
    pub(super) method: Option<Method>,
    pub(super) handler: MethodRouter<S>,
    pub(super) limits: RouteLimits,
}

macro_rules! constructors {
    ($($(#[$doc:meta])* $name:ident => $method:expr;)*) => {$(
        $(#[$doc])*
        pub fn $name<H, T, S>(handler: H) -> Route<S>
        where
            H: Handler<T, S>,
            T: 'static,
            S: Clone + Send + Sync + 'static,
        {
            let limits = RouteLimits::default();
            Route { method: $method, handler: routing::$name(handler), limits }
        }
    )*};
}

constructors! {
    /// Handles `GET`, and also `HEAD` unless that has its own route.
    get => Some(Method::GET);
    /// Handles `HEAD`.
    head => Some(Method::HEAD);
    /// Handles `POST`.
    post => Some(Method::POST);
    /// Handles `PUT`.
    put => Some(Method::PUT);
    /// Handles `PATCH`.
    patch => Some(Method::PATCH);
    /// Handles `DELETE`.
    delete => Some(Method::DELETE);
    /// Handles `OPTIONS`.
    options => Some(Method::OPTIONS);
    /// Handles all methods that have no route of their own.
    any => None;
}

impl<S: Clone + Send + Sync + 'static> Route<S> {
    /// Sets how many tokens a request consumes from the rate limit of its client. A simple read
    /// costs 1.
    pub fn cost(mut self, cost: u32) -> Self {
        self.limits.cost = cost.max(1);
        self
    }

    /// Sets the largest request body, in bytes. A larger one gets status 413.
    ///
    /// Each open request can hold this much memory. For more than a megabyte, use
    /// [`transfer`](Self::transfer).
    pub fn max_body(mut self, bytes: u64) -> Self {
        self.limits.max_body = bytes;
        self
    }

    /// Sets how long the handler has to produce the response headers. When that time is up, the
    /// handler is canceled, and the client gets status 503. The time for receiving the request body
    /// does not count.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.limits.timeout = timeout;
        self
    }

    /// Marks the route as an upload or a download, whose duration depends on the client's speed.
    /// The handler gets the body as a stream.
    ///
    /// Transfers have their own concurrency limit for each client, and do not count toward the
    /// limit on running handlers. The handler must therefore limit its own memory usage.
    pub fn transfer(self) -> Self {
        self.kind(Kind::Transfer)
    }

    /// Marks a long-lived request: server-sent events, a WebSocket, or a long poll. Streams have
    /// their own concurrency limit for each client, and do not count toward the service level
    /// objective. The handler gets the body as a stream, and is canceled when its client
    /// disconnects.
    ///
    /// After a WebSocket upgrade, the request counts toward that limit until the handler drops the
    /// socket. The handler should drop the socket when [`draining`](crate::Shutdown::draining) is
    /// canceled.
    pub fn stream(self) -> Self {
        self.kind(Kind::Stream)
    }

    /// Replaces the server's bulkhead for running handlers with this middleware, which must keep
    /// any one client from taking all of the capacity. The other limits of the server still apply.
    pub fn bulkhead(mut self, layer: impl Middleware) -> Self {
        self.limits.has_own_bulkhead = true;
        self.layer(layer)
    }

    /// Exempts the route from the rate limit and the bulkheads. The size limits and the timeout
    /// still apply. The handler gets the body as a stream.
    pub fn unlimited(self) -> Self {
        self.kind(Kind::Unlimited)
    }

    /// Wraps the handler in middleware. The limits of the server apply first.
    pub fn layer(self, layer: impl Middleware) -> Self {
        Self { handler: self.handler.layer(layer), ..self }
    }

    /// Provides the state of this handler.
    pub fn with_state<S2>(self, state: S) -> Route<S2> {
        Route { method: self.method, handler: self.handler.with_state(state), limits: self.limits }
    }

    /// Marks the route as one that users need to recover their account. Requests with verified
    /// credentials, or with the cookie of a browser that has signed in before, then get a separate
    /// rate limit and concurrency limit. Anonymous clients on the same network cannot use up these
    /// limits, and neither can someone with stolen credentials on another network.
    #[cfg(feature = "accounts")]
    pub(crate) fn recovery(mut self) -> Self {
        self.limits.is_recovery = true;
        self
    }

    pub(crate) fn kind(mut self, kind: Kind) -> Self {
        self.limits.kind = kind;
        self
    }
}

/// Lets [`Routes::route`](super::Routes::route) take one route as well as several.
impl<S> IntoIterator for Route<S> {
    type Item = Self;
    type IntoIter = Once<Self>;

    fn into_iter(self) -> Once<Self> {
        once(self)
    }
}
