//! The attempts to connect to one server.
//!
//! An attempt that is overdue may be lost, so another one starts. But it may also be only slow: after a restart, Redis
//! has to finish the TLS handshakes of all clients on one thread. If they all started again, none would ever finish. So
//! the first overdue attempt continues beside the new ones, and holds them back once the server has answered it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::connection::endpoint::{Cause, ConnectError, Endpoint};
use crate::connection::link::Link;

/// The pause between attempts doubles from the first of these to the second.
const SHORTEST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

/// How long after its start an attempt that the server has answered holds back new ones.
const HANDSHAKE_PATIENCE: Duration = Duration::from_secs(5);

struct Attempt {
    result: BoxFuture<'static, Result<Link, ConnectError>>,
    has_answer: Arc<AtomicBool>,
    started: Instant,
}

pub(super) struct Connector {
    endpoint: Endpoint,
    latest: Option<Attempt>,
    overdue: Option<Attempt>,
    next_attempt: Instant,
    pause: Duration,
}

impl Connector {
    pub(super) fn new(endpoint: Endpoint, now: Instant) -> Self {
        Self { endpoint, latest: None, overdue: None, next_attempt: now, pause: SHORTEST_PAUSE }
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

        let timeout = self.endpoint.deployment.connect_timeout();
        if self.latest.is_none() && now >= self.due() {
            let has_answer = Arc::new(AtomicBool::new(false));
            let result = self.endpoint.clone().connect(Arc::clone(&has_answer)).boxed();
            self.latest = Some(Attempt { result, has_answer, started: now });
            self.next_attempt = now + self.pause;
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
            return latest.started + self.endpoint.deployment.connect_timeout();
        }

        let answered = self.overdue.as_ref().filter(|it| it.has_answer.load(Ordering::Relaxed));
        answered
            .map_or(self.next_attempt, |it| self.next_attempt.max(it.started + HANDSHAKE_PATIENCE))
    }

    pub(super) fn cancel(&mut self) {
        self.latest = None;
        self.overdue = None;
    }

    pub(super) fn skip_pause(&mut self, now: Instant) {
        self.next_attempt = now;
    }

    /// Notes that a connection has been of use, so that the next one is opened without a pause.
    pub(super) fn reset(&mut self, now: Instant) {
        self.skip_pause(now);
        self.pause = SHORTEST_PAUSE;
    }
}
