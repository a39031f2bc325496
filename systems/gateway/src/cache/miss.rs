//! A request without a fresh response: it waits for the fetch of another request, calls the service
//! itself, or gets a stale response.

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response};
use http_body::Body;
use tokio::time::{Instant, timeout_at};
use tower::Service;

use super::fetch::{Fetch, is_outage};
use super::flights::{Member, NextStep, Terms};
use super::rules::directive;
use super::store::Lookup;
use super::{ResponseResult, from_cache};
use crate::protocol::problem::Problem;

/// The bounds of the soft timeout, after which a fetch counts as hanging. The upper bound is below
/// 5 s, because many clients give up after that time.
const SHORTEST_PATIENCE: Duration = Duration::from_secs(1);
const LONGEST_PATIENCE: Duration = Duration::from_secs(4);

/// How long a request waits for other requests' fetches before it calls the service itself.
const MAX_WAIT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) struct Miss {
    pub(super) lookup: Lookup,
    /// The headers of the request, as its client sent them.
    pub(super) client: HeaderMap,
    pub(super) is_head: bool,
    /// The time after which a fetch counts as hanging.
    pub(super) soft_timeout: Duration,
    /// How long the service took for this URL's last cached response, or zero if unknown.
    pub(super) latency: Duration,
    arrived: Instant,
    /// When this request arrived, or when earlier requests began to wait for the same response.
    waiting_since: Instant,
}

/// What a request does once it has finished waiting for other requests' fetches.
enum Waited {
    Response(Response<Bytes>),
    /// The request calls the service. If it has a `Member`, other requests can wait for the result.
    Fetch(Option<Member>),
}

impl Miss {
    pub(super) fn new<A>(lookup: Lookup, request: &Request<A>) -> Self {
        let arrived = Instant::now();
        let latency = lookup.forecast().map_or(Duration::ZERO, |forecast| forecast.latency);
        let soft_timeout = latency.saturating_mul(2).clamp(SHORTEST_PATIENCE, LONGEST_PATIENCE);

        Self {
            lookup,
            client: request.headers().clone(),
            is_head: request.method() == Method::HEAD,
            soft_timeout,
            latency,
            arrived,
            waiting_since: arrived,
        }
    }

    /// Answers the request from another request's fetch, from `service`, or with a stale response.
    pub(super) async fn answer<S, A, B>(
        mut self,
        service: S,
        request: Request<A>,
    ) -> ResponseResult<B>
    where
        S: Service<Request<A>, Response = Response<B>, Error = Problem, Future: Send>,
        S: Send + 'static,
        A: Send + 'static,
        B: Body<Data = Bytes, Error: Send> + Send + 'static,
    {
        let member = match self.wait().await {
            Waited::Response(response) => return Ok(from_cache(response, self.is_head)),
            Waited::Fetch(member) => member,
        };

        let mut fetch = Fetch::new(self.clone(), member, service, request);

        let mut result = None;
        if self.has_stale_response() {
            let overdue = self.waiting_since + self.soft_timeout;
            result = timeout_at(overdue, fetch.answer()).await.ok();
            if result.as_ref().is_none_or(is_outage)
                && let Some(response) = self.stale_response()
            {
                fetch.continue_in_background();
                return Ok(from_cache(response, self.is_head));
            }
        }

        match result {
            Some(result) => result,
            None => fetch.answer().await,
        }
    }

    /// Fetches a new response in the background, unless another request does that.
    ///
    /// A `HEAD` request starts no refresh, because its response has no body to store.
    pub(super) fn refresh<S, A, B>(self, service: S, request: Request<A>)
    where
        S: Service<Request<A>, Response = Response<B>, Error = Problem, Future: Send>,
        S: Send + 'static,
        A: Send + 'static,
        B: Body<Data = Bytes, Error: Send> + Send + 'static,
    {
        if let Some(member) = self.try_to_lead() {
            Fetch::new(self, Some(member), service, request).continue_in_background();
        }
    }

    /// Returns whether the response to this request may be stored.
    pub(super) fn can_store(&self) -> bool {
        !self.is_head && directive(&self.client, "no-store").is_none()
    }

    /// Waits for another request to fetch the response, as long as that response is expected to be
    /// cacheable.
    async fn wait(&mut self) -> Waited {
        loop {
            let lifetime = self.lookup.forecast().map_or(Duration::ZERO, |it| it.lifetime);
            if lifetime.is_zero() {
                return Waited::Fetch(self.try_to_lead());
            }

            if let Some(waited) = self.wait_in_flight(lifetime).await {
                return waited;
            }

            // Another request got a response that we cannot use, because it was private, too old,
            // or for another `Vary` variant. Look the URL up again to see whether to keep waiting.
            self.lookup.renew(&self.client);
            if let Some(response) = self.fresh_response() {
                return Waited::Response(response);
            }
        }
    }

    /// Joins the other requests for the same response, and waits for a response or for this
    /// request's turn to call the service. Returns `None` if the service has answered another
    /// request with a response that this one cannot use.
    async fn wait_in_flight(&mut self, lifetime: Duration) -> Option<Waited> {
        let member = self.join();
        let terms = self.terms(self.arrived.checked_sub(lifetime));
        let end = self.arrived + MAX_WAIT;

        // Count the soft timeout from when the first request began to wait. If the service already
        // hangs, a new request can then get a stale response without waiting all over again.
        self.waiting_since = self.arrived.min(member.since);
        let overdue = self.waiting_since + self.soft_timeout;
        let mut has_looked = false;

        loop {
            if let Some(response) = self.fresh_response() {
                return Some(Waited::Response(response));
            }

            // During an outage, serve a stale response, but not on the first pass through this
            // loop. A new request first checks whether it is its turn to fetch, so that some
            // requests still reach the service and notice when it recovers.
            let now = Instant::now();
            let is_outage = overdue <= now || member.is_outage();
            if is_outage
                && has_looked
                && let Some(response) = self.stale_response()
            {
                return Some(Waited::Response(response));
            }

            let until = match member.turn(now, terms) {
                NextStep::Fetch => return Some(Waited::Fetch(terms.can_lead.then_some(member))),
                NextStep::Completed => return self.fresh_response().map(Waited::Response),
                NextStep::Wait { until } => until,
            };
            if !mem::replace(&mut has_looked, true) {
                continue;
            }

            if end <= now {
                return Some(Waited::Fetch(None));
            }

            let overdue = (now < overdue && self.has_stale_response()).then_some(overdue);
            let wake_at = [until, overdue].into_iter().flatten().fold(end, Instant::min);
            let _ = timeout_at(wake_at, member.woken()).await;
        }
    }

    /// Tries to become the request that refreshes the stored response, without waiting. Fails if
    /// nothing is stored, if this request's response cannot be stored, or if another request is
    /// already refreshing it and does not seem to hang.
    fn try_to_lead(&self) -> Option<Member> {
        if self.lookup.found.is_none() || !self.can_store() {
            return None;
        }

        let member = self.join();
        let turn = member.turn(Instant::now(), self.terms(None));
        matches!(turn, NextStep::Fetch).then_some(member)
    }

    fn join(&self) -> Member {
        let key = self.lookup.expected_key(&self.client);
        self.lookup.flights().join(key, Instant::now())
    }

    fn terms(&self, too_old: Option<Instant>) -> Terms {
        Terms { soft_timeout: self.soft_timeout, too_old, can_lead: self.can_store() }
    }

    /// Returns the stored response if it had not yet expired when the request arrived, and request
    /// collapsing is on for it.
    fn fresh_response(&self) -> Option<Response<Bytes>> {
        let stored = self.lookup.find(&self.client)?;
        let now = Instant::now();
        let waited = now.saturating_duration_since(self.arrived);
        if stored.forecast().lifetime.is_zero() || !stored.is_usable(now, waited) {
            return None;
        }

        Some(stored.response(&self.client, now))
    }

    fn has_stale_response(&self) -> bool {
        let now = Instant::now();
        self.lookup.find(&self.client).is_some_and(|old| old.is_usable(now, old.grace.if_error))
    }

    /// Returns the stored response in place of a failure, unless it is too old, or was invalidated
    /// while the request waited.
    fn stale_response(&self) -> Option<Response<Bytes>> {
        let old = self.lookup.find(&self.client)?;
        let now = Instant::now();
        if !old.is_usable(now, old.grace.if_error) || self.lookup.is_invalidated() {
            return None;
        }

        Some(old.response(&self.client, now))
    }
}
