//! The server's per-client rate limits, and the bulkheads that limit each client's share of the
//! concurrent requests.

use std::time::Duration;

use voussoir::breaker::{Bulkhead, BulkheadError};
use voussoir::ratelimit::{Limit, RateLimiter};
use voussoir::tower::RequestPermit;

use super::connections::max_connections;
use super::rejection::{Reason, Rejection};
use super::{ClientInfo, ServerOptions};
use crate::routes::{Kind, RouteLimits};
use crate::{Problem, problem};

/// The maximum wait for a permit. Even if a request waits this long for both its `open` and its
/// `running` permit, the handler still has a third of the default deadline.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// The number of requests that can wait in each bulkhead's queue. If the queue overflows, a request
/// from the client with the most waiting requests is rejected.
const QUEUE: u32 = 4096;

pub(super) struct Shares {
    is_off: bool,
    clients: Rate,
    services: Rate,
    /// Limits the open requests, from their headers until the last byte of their response. This
    /// bounds memory usage.
    open: Bulkhead,
    /// Like `open`, but for routes that transfer large bodies. A transfer can take hours, so other
    /// requests must not queue behind it.
    transfers: Bulkhead,
    /// Limits the ordinary requests whose handler is running, as opposed to waiting for the client.
    /// This bounds the work that the node does at once.
    running: Bulkhead,
    streams: Bulkhead,
    monitoring: Bulkhead,
}

struct Rate {
    limiter: RateLimiter,
    capacity: u32,
}

impl Rate {
    fn new(limit: Limit) -> Self {
        Self { limiter: RateLimiter::new(limit), capacity: limit.capacity() }
    }
}

impl Shares {
    pub(super) fn new(options: &ServerOptions) -> Self {
        let running = u32::from(options.client_requests);
        let queued = |share: u32, clients: u32| {
            let builder = Bulkhead::builder(share * clients).max_per_key(share);
            builder.queue(QUEUE, MAX_WAIT).build()
        };
        // Let streams use at most four fifths of the connections, so that some are always left for
        // ordinary requests.
        let streams = Bulkhead::builder(max_connections() / 5 * 4);

        Self {
            is_off: options.no_client_limits,
            clients: Rate::new(options.client_rate),
            services: Rate::new(options.service_rate),
            // An open request mostly waits for its client, so a node can afford many more open
            // requests than running ones.
            open: queued(4 * running, 128),
            transfers: queued(4 * running, 128),
            // Make room for 32 clients that each run as many handlers as they may. More handlers
            // than that would only wait for the database.
            running: queued(running, 32),
            streams: streams.max_per_key(options.client_streams).build(),
            // Allow four requests per client, because a few health probes and scrapers may share an
            // address.
            monitoring: queued(4, 32),
        }
    }

    pub(super) fn check_rate(
        &self,
        info: &ClientInfo,
        route: RouteLimits,
    ) -> Result<(), Rejection> {
        if self.is_off || route.kind == Kind::Unlimited {
            return Ok(());
        }

        let rate = if info.is_service() { &self.services } else { &self.clients };
        // Count monitoring routes under a separate key. An untrusted proxy looks like a single
        // client, so without this key, a flood of forwarded requests would use up the rate limit
        // that the proxy's health checks need.
        let key = (info.client().as_str(), route.kind == Kind::Monitoring);
        // Cap the cost at the limit's capacity. Otherwise, a low limit would make expensive routes
        // unusable.
        let cost = route.cost.min(rate.capacity).max(1);

        match rate.limiter.check_n(&key, cost).into_result() {
            Ok(()) => Ok(()),
            Err(denied) => Err(Rejection { reason: Reason::Rate, problem: denied.into() }),
        }
    }

    /// Returns the permit that a request holds until its response is sent.
    pub(super) async fn open(
        &self,
        info: &ClientInfo,
        kind: Kind,
    ) -> Result<Option<RequestPermit>, Rejection> {
        match kind {
            Kind::Request => self.acquire(&self.open, info, Reason::Requests).await,
            Kind::Transfer => self.acquire(&self.transfers, info, Reason::Requests).await,
            Kind::Stream => self.acquire(&self.streams, info, Reason::Streams).await,
            Kind::Monitoring => self.acquire(&self.monitoring, info, Reason::Requests).await,
            Kind::Unlimited => Ok(None),
        }
    }

    /// Returns the permit that a request holds while its handler runs. Returns `None` if the
    /// request needs no permit, for example because its route has its own bulkhead.
    pub(super) async fn run(
        &self,
        info: &ClientInfo,
        route: RouteLimits,
    ) -> Result<Option<RequestPermit>, Rejection> {
        if route.kind != Kind::Request || route.has_own_bulkhead {
            return Ok(None);
        }
        self.acquire(&self.running, info, Reason::Requests).await
    }

    async fn acquire(
        &self,
        bulkhead: &Bulkhead,
        info: &ClientInfo,
        reason: Reason,
    ) -> Result<Option<RequestPermit>, Rejection> {
        if self.is_off {
            return Ok(None);
        }

        match bulkhead.for_key(info.client()).acquire_async().await {
            Ok(permit) => Ok(Some(permit.into())),
            Err(error @ BulkheadError::ShareUsedUp) => {
                let what = if reason == Reason::Streams { "streams" } else { "requests" };
                Err(Rejection { reason, problem: problem::busy(what, error) })
            }
            Err(error) => {
                Err(Rejection { reason: Reason::Overload, problem: Problem::from(error) })
            }
        }
    }
}
