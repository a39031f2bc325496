//! A server behind the gateway, as a tower service.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use http::header::SET_COOKIE;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::Body as _;
use serde::Serialize;
use serde_json::Value;
use tower::Service;
use voussoir::balance::{BackendStatus, Health};
use voussoir::breaker::{BreakerState, CircuitBreaker, Outcome};
use voussoir::tower::Classify;

use crate::call::{Call, Targets};
use crate::call_metrics::CallMetrics;
use crate::cluster::cookie_value;
use crate::config::{self, Timeouts};
use crate::connection::{Body, Pool};
use crate::problem::{Classifier, Problem};
use crate::response::UpstreamBody;
use crate::tls;

/// A server behind the gateway. Cloning it is cheap.
#[derive(Clone, Debug)]
pub(crate) struct Upstream(Arc<Server>);

#[derive(Debug)]
struct Server {
    config: config::Upstream,
    response_timeout: Duration,
    /// The name of the cookie that keeps a client here.
    cookie: Option<String>,
    pool: Arc<Pool>,
    metrics: Arc<CallMetrics>,
}

/// The state of an upstream, for operators.
#[derive(Debug, Serialize)]
pub(crate) struct UpstreamStatus {
    pub(crate) id: String,
    pub(crate) cluster: String,
    pub(crate) address: String,
    /// One of [`STATES`].
    pub(crate) state: &'static str,
    pub(crate) in_flight: u64,
    pub(crate) breaker: &'static str,
    /// Whether the server of the demo is running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) running: Option<bool>,
    pub(crate) calls: Value,
}

/// The possible states of an upstream. If several apply, the first one counts.
pub(crate) const STATES: [&str; 5] =
    ["draining", "unhealthy", "ejected", "breaker_open", "healthy"];

impl Upstream {
    pub(crate) fn new(
        config: &config::Upstream,
        timeouts: &Timeouts,
        cookie: Option<String>,
        metrics: Arc<CallMetrics>,
    ) -> Result<Self, String> {
        Ok(Self(Arc::new(Server {
            response_timeout: timeouts.response,
            cookie,
            pool: Arc::new(Pool::new(config, timeouts.connect, tls::client_config(config)?)),
            metrics,
            config: config.clone(),
        })))
    }

    pub(crate) fn id(&self) -> &str {
        &self.0.config.id
    }

    pub(crate) fn config(&self) -> &config::Upstream {
        &self.0.config
    }

    pub(crate) fn metrics(&self) -> &CallMetrics {
        &self.0.metrics
    }

    pub(crate) fn pool(&self) -> &Arc<Pool> {
        &self.0.pool
    }

    /// Describes the state. `backend` is the balancer's view.
    pub(crate) fn status<'a>(
        &self,
        backend: &BackendStatus,
        routes: impl Iterator<Item = &'a Targets>,
        running: Option<bool>,
    ) -> UpstreamStatus {
        let breakers = routes.filter_map(|targets| targets.breakers.get(self.id()));
        let mut breakers = breakers.map(CircuitBreaker::state);
        let breaker = breakers.find(|breaker| *breaker != BreakerState::Closed);
        let state = match breaker {
            _ if backend.draining => "draining",
            _ if backend.health == Health::Unhealthy => "unhealthy",
            _ if backend.ejected => "ejected",
            Some(_) => "breaker_open",
            None => "healthy",
        };
        UpstreamStatus {
            id: self.id().to_owned(),
            cluster: self.0.config.cluster.clone(),
            address: self.0.config.host().to_owned(),
            state,
            in_flight: backend.in_flight,
            breaker: breaker.unwrap_or(BreakerState::Closed).name(),
            running,
            calls: self.0.metrics.counts(),
        }
    }

    /// Sends a request. The `call` is its description.
    fn send(
        self,
        request: Request<Body>,
        call: Option<&Call>,
    ) -> impl Future<Output = Result<Response<UpstreamBody>, Problem>> + Send + use<> {
        let cookie = self.new_cookie(request.headers());
        // If the breaker refuses the request, those of all other upstreams did, too. Without a permit,
        // the gateway does not refuse all clients because the requests of a few of them failed.
        let breaker = call.and_then(|call| call.targets.breakers.get(self.id()));
        let mut permit = breaker.and_then(|breaker| breaker.try_acquire().ok());
        if let Some(permit) = permit.as_mut().filter(|_| !request.body().is_end_stream()) {
            // Without a report, a client that stalls its upload and leaves would count against the upstream.
            permit.report(Outcome::Ignored, Duration::ZERO);
        }
        let started = Instant::now();
        let sent = Arc::clone(&self.0.pool).send(request, self.0.response_timeout);
        // With `async`, the large future would be stored twice.
        sent.map(move |result| match result {
            Ok((mut response, connection)) => {
                self.0.metrics.record(response.status(), started.elapsed());
                if let Some(permit) = permit {
                    permit.success();
                }
                if let Some(cookie) = cookie {
                    response.headers_mut().append(SET_COOKIE, cookie);
                }
                Ok(UpstreamBody::of(response, connection, self))
            }
            Err(problem) => {
                if !problem.is_of_client() {
                    self.0.metrics.unanswered.inc();
                }
                if let Some(permit) = permit {
                    permit.finish(Classifier::Balancer.error(&problem).outcome());
                }
                Err(problem)
            }
        })
    }

    /// Returns a cookie that keeps the client here, if it does not have it yet.
    fn new_cookie(&self, request: &HeaderMap) -> Option<HeaderValue> {
        let (name, id) = (self.0.cookie.as_ref()?, self.id());
        if cookie_value(request, name) == Some(id) {
            return None;
        }
        format!("{name}={id}; Path=/; HttpOnly; SameSite=Lax").try_into().ok()
    }
}

impl Service<Request<Body>> for Upstream {
    type Response = Response<UpstreamBody>;
    type Error = Problem;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Problem>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Problem>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let (upstream, call) = (self.clone(), request.extensions().get::<Arc<Call>>().cloned());
        match call.as_ref().and_then(|call| call.targets.faults) {
            Some(faults) => Box::pin(async move {
                faults.inject().await?;
                upstream.send(request, call.as_deref()).await
            }),
            None => Box::pin(upstream.send(request, call.as_deref())),
        }
    }
}
