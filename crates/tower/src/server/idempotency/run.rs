//! The run of a request whose key was granted. It has a task of its own, which continues if the client disconnects.

use std::future::poll_fn;
use std::panic::{self, AssertUnwindSafe};
use std::pin::pin;
use std::task::Poll;
use std::thread;

use bytes::Bytes;
use http::Response;
use http_body::Body;
use tokio::time::timeout;
use tower::BoxError;
use voussoir_breaker::{Deadline, watch_for_unknown_outcome};

use super::body::BufferedBody;
use super::key::Identity;
use super::rerun::Rerun;
use super::{IdempotencyLayer, record};
use crate::response_future::BoxFuture;
use crate::server::refusal::{Refusal, RefusalReason};

/// Stores the record of a key. Dropping the function frees the key.
pub(super) type Keep = Box<dyn FnOnce(Vec<u8>) -> BoxFuture<()> + Send>;

/// A granted key. If the run is dropped before its end, as by a runtime that shuts down, it counts as interrupted.
pub(super) struct Run {
    layer: IdempotencyLayer,
    identity: Identity,
    deadline: Deadline,
    keep: Option<Keep>,
}

impl Run {
    pub(super) fn start(layer: IdempotencyLayer, identity: Identity, keep: Keep) -> Self {
        layer.counters.update(|stats| {
            stats.started += 1;
            stats.running += 1;
        });

        let deadline = Deadline::within(layer.handler_timeout);
        Self { layer, identity, deadline, keep: Some(keep) }
    }

    pub(super) fn deadline(&self) -> Deadline {
        self.deadline.clone()
    }

    /// Awaits the handler, and stores how it has ended before anybody sees its result.
    pub(super) async fn finish<B, E>(
        mut self,
        handler: impl Future<Output = Result<Response<B>, E>>,
    ) -> Result<Response<BufferedBody<B>>, E>
    where
        B: Body<Data = Bytes, Error: Into<BoxError>>,
    {
        let fingerprint = &self.identity.fingerprint;
        let max_response = self.layer.max_response;
        let work = async move {
            let mut response = handler.await?.map(BufferedBody::new);
            let ending = match Rerun::after(response.status()) {
                None => Ok(record::of_response(fingerprint, &mut response, max_response).await),
                Some(level) => Err(level),
            };
            Ok((response, ending))
        };

        let mut has_timed_out_call = false;
        let work = supervise(work, &mut has_timed_out_call);

        // The three results are those of the timeout, of `catch_unwind`, and of the handler, from the outside in.
        let (result, ending) = match timeout(self.deadline.remaining(), work).await {
            Ok(Ok(Ok((response, ending)))) => (Ok(Ok(response)), ending),
            Ok(Ok(Err(error))) => (Ok(Err(error)), Err(Rerun::Failed)),
            Ok(Err(panic)) => (Err(panic), Err(Rerun::Failed)),
            Err(_elapsed) => {
                let response = Refusal::for_a_moment(RefusalReason::TimedOut).response(false);
                (Ok(Ok(response)), Err(Rerun::Interrupted))
            }
        };

        let stored = match ending {
            Ok(record) => self.keep.take().map(|keep| keep(record)),
            Err(_) if has_timed_out_call || self.is_out_of_time() => {
                self.end_without_response(Rerun::Interrupted)
            }
            Err(level) => self.end_without_response(level),
        };

        if let Some(stored) = stored {
            stored.await;
        }
        result.unwrap_or_else(|panic| panic::resume_unwind(panic))
    }

    /// Returns whether a failure may be the effect of the deadline. A handler that passes its deadline on is cut off
    /// by others, a little before the time, and can report that with any status.
    fn is_out_of_time(&self) -> bool {
        self.deadline.remaining() <= self.layer.handler_timeout / 10
    }

    /// Frees the key if the layer reruns requests at this level, and otherwise records that the outcome is unknown.
    fn end_without_response(&mut self, level: Rerun) -> Option<BoxFuture<()>> {
        let keep = self.keep.take()?;
        if level <= self.layer.rerun {
            return None;
        }

        self.layer.counters.update(|stats| stats.unknown_outcomes += 1);
        tracing::warn!(
            key = ?self.identity.key,
            "the outcome of a request with an idempotency key is unknown"
        );
        Some(keep(record::of_unknown_outcome(&self.identity.fingerprint)))
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.end_without_response(Rerun::Interrupted);
        self.layer.counters.update(|stats| stats.running -= 1);
    }
}

/// Awaits a handler, catches its panic, and notes whether one of its calls through a policy has timed out.
async fn supervise<F: Future>(
    handler: F,
    has_timed_out_call: &mut bool,
) -> thread::Result<F::Output> {
    let mut handler = pin!(handler);
    poll_fn(|context| {
        let poll = AssertUnwindSafe(|| handler.as_mut().poll(context));
        let (polled, has_timed_out) = watch_for_unknown_outcome(|| panic::catch_unwind(poll));
        *has_timed_out_call |= has_timed_out;

        match polled {
            Ok(poll) => poll.map(Ok),
            Err(panic) => Poll::Ready(Err(panic)),
        }
    })
    .await
}
