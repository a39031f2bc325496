//! A request without a fresh response: it waits for the fetch of another request, calls the service
//! itself, or gets a stale response.

use std::mem;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response};
use http_body::Body;
use tokio::time::timeout;
use tower::Service;
use voussoir::breaker::Deadline;
use voussoir::time::Nanos;

use super::fetch::{Fetch, is_outage};
use super::flights::{Member, NextStep, Terms};
use super::rules::directive;
use super::store::Lookup;
use super::{CacheLayer, ResponseResult, from_cache};

/// The bounds of the default soft timeout, after which a fetch counts as hanging. The upper bound
/// is below 5 s, because a timeout of 5 s is common, and the layer cannot always see it.
const SHORTEST_PATIENCE: Duration = Duration::from_secs(1);
const LONGEST_PATIENCE: Duration = Duration::from_secs(4);

/// The shortest default of [`CacheLayer::max_wait`] for a request without a deadline.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// By default, a request waits for another request's response until this long after its own
/// deadline. Its timeout thus cancels it first, and it does not add to the load on the service.
const AFTER_DEADLINE: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct Miss {
    pub(super) layer: CacheLayer,
    pub(super) lookup: Lookup,
    /// The headers of the request, as its client sent them.
    pub(super) client: HeaderMap,
    pub(super) is_head: bool,
    pub(super) deadline: Option<Nanos>,
    /// The time after which a fetch counts as hanging.
    pub(super) soft_timeout: Duration,
    /// How long the service took for this URL's last cached response, or zero if unknown.
    pub(super) latency: Duration,
    arrived: Nanos,
    /// When this request arrived, or when earlier requests began to wait for the same response.
    waiting_since: Nanos,
}

/// What a request does once it has finished waiting for other requests' fetches.
enum Waited {
    Response(Response<Bytes>),
    /// The request calls the service. If it has a `Member`, other requests can wait for the result.
    Fetch(Option<Member>),
}

impl Miss {
    pub(super) fn new<A>(layer: CacheLayer, lookup: Lookup, request: &Request<A>) -> Self {
        let arrived = layer.clock.now();
        let time_left = request.extensions().get().map(Deadline::remaining);
        let latency = lookup.forecast().map_or(Duration::ZERO, |forecast| forecast.latency);

        // Limit the soft timeout to half of the request's remaining time, which leaves the other
        // half for a second fetch if the first one hangs.
        let usual = latency.saturating_mul(2).clamp(SHORTEST_PATIENCE, LONGEST_PATIENCE);
        let longest = time_left.map_or(Duration::MAX, |time| time / 2);
        let soft_timeout = layer.soft_timeout.unwrap_or(usual).min(longest);

        Self {
            layer,
            lookup,
            client: request.headers().clone(),
            is_head: request.method() == Method::HEAD,
            deadline: time_left.map(|time| arrived.saturating_add(time)),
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
    ) -> ResponseResult<B, S::Error>
    where
        S: Service<Request<A>, Response = Response<B>, Future: Send, Error: Send> + Send + 'static,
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
            let overdue = self.waiting_since.saturating_add(self.soft_timeout);
            let rest = self.until(overdue);
            result = timeout(rest, pin!(fetch.answer())).await.ok();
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
    /// A `HEAD` request starts no refresh, because its response has no body to store. We cannot
    /// turn it into a `GET` either, because a router may have chosen `service` by the method.
    pub(super) fn refresh<S, A, B>(self, service: S, request: Request<A>)
    where
        S: Service<Request<A>, Response = Response<B>, Future: Send, Error: Send> + Send + 'static,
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

    /// Returns the time from now to `end`.
    pub(super) fn until(&self, end: Nanos) -> Duration {
        end.saturating_duration_since(self.layer.clock.now())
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
        let terms = self.terms(self.arrived.as_duration().checked_sub(lifetime));
        let end = self.end_of_wait();

        // Count the soft timeout from when the first request began to wait. If the service already
        // hangs, a new request can then get a stale response without waiting all over again.
        self.waiting_since = self.arrived.min(member.since);
        let overdue = self.waiting_since.saturating_add(self.soft_timeout);
        let mut has_looked = false;

        loop {
            if let Some(response) = self.fresh_response() {
                return Some(Waited::Response(response));
            }

            // During an outage, serve a stale response, but not on the first pass through this
            // loop. A new request first checks whether it is its turn to fetch, so that some
            // requests still reach the service and notice when it recovers.
            let now = self.layer.clock.now();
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
                self.lookup.counters().wait_timeouts.increment();
                return Some(Waited::Fetch(None));
            }

            let overdue = (now < overdue && self.has_stale_response()).then_some(overdue);
            let wake_at = [until, overdue].into_iter().flatten().fold(end, Nanos::min);
            let _ = timeout(self.until(wake_at), pin!(member.woken())).await;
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
        let turn = member.turn(self.layer.clock.now(), self.terms(None));
        matches!(turn, NextStep::Fetch).then_some(member)
    }

    fn join(&self) -> Member {
        let key = self.lookup.expected_key(&self.client);
        self.lookup.flights().join(key, self.layer.clock.now(), self.deadline)
    }

    fn terms(&self, too_old: Option<Duration>) -> Terms {
        let too_old = too_old.map(Nanos::from_duration);
        Terms { soft_timeout: self.soft_timeout, too_old, can_lead: self.can_store() }
    }

    fn end_of_wait(&self) -> Nanos {
        let default = MAX_WAIT.max(self.soft_timeout.saturating_mul(2));
        match (self.layer.max_wait, self.deadline) {
            (None, Some(deadline)) => deadline.saturating_add(AFTER_DEADLINE),
            (max_wait, _) => self.arrived.saturating_add(max_wait.unwrap_or(default)),
        }
    }

    /// Returns the stored response if it had not yet expired when the request arrived, and request
    /// collapsing is on for it.
    fn fresh_response(&self) -> Option<Response<Bytes>> {
        let stored = self.lookup.find(&self.client)?;
        let now = self.layer.clock.now();
        let waited = now.saturating_duration_since(self.arrived);
        if stored.forecast().lifetime.is_zero() || !stored.is_usable(now, waited) {
            return None;
        }

        self.lookup.counters().collapsed.increment();
        Some(stored.response(&self.client, now))
    }

    fn has_stale_response(&self) -> bool {
        let now = self.layer.clock.now();
        self.lookup.find(&self.client).is_some_and(|old| old.is_usable(now, old.grace.if_error))
    }

    /// Returns the stored response in place of a failure, unless it is too old, or was invalidated
    /// while the request waited.
    fn stale_response(&self) -> Option<Response<Bytes>> {
        let old = self.lookup.find(&self.client)?;
        let now = self.layer.clock.now();
        if !old.is_usable(now, old.grace.if_error) || self.lookup.is_invalidated() {
            return None;
        }

        self.lookup.counters().stale_on_error.increment();
        Some(old.response(&self.client, now))
    }
}
