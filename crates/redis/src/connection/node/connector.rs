//! Connection attempts to one server.
//!
//! An attempt that is overdue may be lost, so another one starts. But it may also be only slow: after a restart, Redis
//! has to finish the TLS handshakes of all clients on one thread. If they all started again, none would ever finish. So
//! the first overdue attempt continues beside the new ones, and holds them back once the server has answered it.
//!
//! A connection that recovers eagerly cannot wait until an attempt is overdue: if a partition has swallowed its first
//! packet, the kernel retransmits it only after a second. So spare attempts run beside it, as long as they cost little.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::connection::EAGER_PAUSE;
use crate::connection::endpoint::{Cause, ConnectError, Endpoint, Stage};
use crate::connection::link::Link;

/// The backoff between attempts doubles from the first of these to the second.
const SHORTEST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

/// How long after its start an attempt that the server has answered holds back new ones.
const HANDSHAKE_PATIENCE: Duration = Duration::from_secs(5);

/// How long a spare attempt runs before the next one replaces it.
const SPARE_INTERVAL: Duration = Duration::from_millis(80);

struct Attempt {
    result: BoxFuture<'static, Result<Link, ConnectError>>,
    stage: Arc<Mutex<Stage>>,
    started: Instant,
}

impl Attempt {
    fn start(endpoint: &Endpoint, now: Instant) -> Self {
        let stage = Arc::new(Mutex::new(Stage::Resolving));
        let result = endpoint.clone().connect(Arc::clone(&stage)).boxed();
        Self { result, stage, started: now }
    }

    fn is_at(&self, stage: Stage) -> bool {
        *self.stage.lock() == stage
    }
}

pub(super) struct Connector {
    endpoint: Endpoint,
    latest: Option<Attempt>,
    overdue: Option<Attempt>,
    spare: Option<Attempt>,
    next_attempt: Instant,
    pause: Duration,
}

impl Connector {
    pub(super) fn new(endpoint: Endpoint, now: Instant) -> Self {
        Self {
            endpoint,
            latest: None,
            overdue: None,
            spare: None,
            next_attempt: now,
            pause: SHORTEST_PAUSE,
        }
    }

    /// Returns a connection, or why the latest attempt has failed. Poll it again at [`due`](Self::due).
    pub(super) fn poll(
        &mut self,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Poll<Result<Link, ConnectError>> {
        if let Some(Poll::Ready(result)) =
            self.overdue.as_mut().map(|it| it.result.poll_unpin(context))
        {
            self.overdue = None;
            // Other errors of an old attempt say nothing about the present.
            if result.as_ref().err().is_none_or(|error| error.cause == Cause::Setup) {
                self.cancel();
                return Poll::Ready(result);
            }
        }

        if self.spare_due().is_some_and(|due| due <= now) {
            self.spare = Some(Attempt::start(&self.endpoint, now));
        }

        if let Some(Poll::Ready(result)) =
            self.spare.as_mut().map(|it| it.result.poll_unpin(context))
        {
            // Even an error is newer than what the latest attempt could say, so that one ends, too.
            self.spare = None;
            self.latest = None;
            return Poll::Ready(result.inspect(|_| self.cancel()));
        }

        let timeout = self.endpoint.deployment.connect_timeout();
        if self.latest.is_none() && now >= self.due() {
            let is_eager = self.endpoint.deployment.is_eager();
            self.latest = Some(Attempt::start(&self.endpoint, now));
            self.spare = None;
            self.next_attempt =
                now + if is_eager { self.pause.min(EAGER_PAUSE) } else { self.pause };
            self.pause = (self.pause * 2).min(LONGEST_PAUSE);
        }

        let Some(mut attempt) = self.latest.take() else { return Poll::Pending };

        match attempt.result.poll_unpin(context) {
            Poll::Ready(result) => Poll::Ready(result.inspect(|_| self.cancel())),
            Poll::Pending if now >= attempt.started + timeout => {
                self.overdue.get_or_insert(attempt);
                Poll::Ready(Err(ConnectError::silence(timeout).at(&self.endpoint.address)))
            }
            Poll::Pending => {
                self.latest = Some(attempt);
                Poll::Pending
            }
        }
    }

    pub(super) fn due(&self) -> Instant {
        if let Some(latest) = &self.latest {
            let overdue_at = latest.started + self.endpoint.deployment.connect_timeout();
            return self.spare_due().map_or(overdue_at, |due| due.min(overdue_at));
        }

        let answered = self.overdue.as_ref().filter(|it| it.is_at(Stage::Answered));
        answered
            .map_or(self.next_attempt, |it| self.next_attempt.max(it.started + HANDSHAKE_PATIENCE))
    }

    /// Returns when to start a spare attempt. Slow name lookups and TLS handshakes must not pile up, so they get none.
    fn spare_due(&self) -> Option<Instant> {
        let latest = self.latest.as_ref().filter(|_| self.endpoint.deployment.is_eager())?;
        let newest = self.spare.as_ref().unwrap_or(latest);

        let is_cheap = latest.is_at(Stage::Connecting) && newest.is_at(Stage::Connecting);
        is_cheap.then(|| newest.started + SPARE_INTERVAL)
    }

    pub(super) fn cancel(&mut self) {
        self.spare = None;
        self.latest = None;
        self.overdue = None;
    }

    pub(super) fn skip_pause(&mut self, now: Instant) {
        self.next_attempt = now;
    }

    /// Notes that a connection has served a call, so that the next one is opened without a pause.
    pub(super) fn reset(&mut self, now: Instant) {
        self.skip_pause(now);
        self.pause = SHORTEST_PAUSE;
    }
}
