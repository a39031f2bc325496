use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderName, Request, Response};
use http_body::Body;
use parking_lot::Mutex;
use tower::util::Oneshot;
use tower::{BoxError, Service};
use voussoir_breaker::{
    Attempt, AttemptError, CallError, Deadline, DeadlineExceeded, ErrorClass, Policy, TokioSleep,
};
use voussoir_core::internal::ReadClock;

use crate::balanced::TriedBackends;
use crate::classify::Classify;
use crate::error::{FailureCause, RequestError};
use crate::grpc;
use crate::replay_body::{Recorder, ReplayBody};
use crate::request_fn::RequestFn;

/// The options of a [`PolicyLayer`](crate::PolicyLayer), except for the policy.
#[derive(Clone)]
pub(crate) struct Options {
    pub(crate) classifier: Arc<dyn Classify>,
    pub(crate) idempotent: RequestFn<bool>,
    pub(crate) replay_up_to: usize,
    pub(crate) timeout_header: Option<HeaderName>,
}

/// The data that all attempts of a request share.
pub(crate) struct PolicyCall<S, A> {
    /// Behind a lock because it may not be `Sync`.
    service: Mutex<S>,
    parts: Parts,
    body: Recorder<A>,
    /// The number of running attempts.
    running: AtomicU32,
    is_idempotent: bool,
    options: Arc<Options>,
}

/// A failed attempt.
struct Failure<B> {
    result: Result<Response<B>, RequestError>,
    class: ErrorClass,
}

impl<S, A, B> PolicyCall<S, A>
where
    S: Service<Request<ReplayBody<A>>, Response = Response<B>> + Clone,
    S::Error: Into<BoxError>,
    A: Body<Data = Bytes, Error: Into<BoxError>>,
{
    pub(crate) fn new(service: S, mut parts: Parts, body: A, options: Arc<Options>) -> Self {
        let is_idempotent = (options.idempotent)(&parts);
        parts.extensions.insert(TriedBackends::default());
        Self {
            service: Mutex::new(service),
            parts,
            body: Recorder::new(body, options.replay_up_to),
            running: AtomicU32::new(0),
            is_idempotent,
            options,
        }
    }

    /// Sends the request, several times if the policy says so.
    pub(crate) fn run<C: ReadClock>(
        self,
        policy: &Policy<C>,
    ) -> impl Future<Output = Result<Response<B>, RequestError>> + use<S, A, B, C> {
        let policy = policy.until(self.deadline()).idempotent(self.is_idempotent);
        // An `async fn` would reserve the space for `self` twice.
        async move {
            let send = |attempt| self.send(attempt);
            let class = |failure: &Failure<B>| self.class(failure);
            let result = policy.call_async_with(TokioSleep, send, class).await;
            result.or_else(last_result)
        }
    }

    /// Returns the time until which the caller waits.
    fn deadline(&self) -> Deadline {
        let deadline = self.parts.extensions.get().copied().unwrap_or(Deadline::NEVER);
        let headers = &self.parts.headers;
        match grpc::is_grpc(headers).then(|| grpc::timeout(headers)).flatten() {
            Some(timeout) => deadline.earlier(Deadline::within(timeout)),
            None => deadline,
        }
    }

    async fn send(&self, attempt: Attempt) -> Result<Response<B>, Failure<B>> {
        let running = Running::start(&self.running);
        let Some(body) = self.body.body(running.others > 0) else {
            // The last attempt timed out, or is running and its result counts. After other failures,
            // `class` prevents this attempt.
            let error = RequestError::new(DeadlineExceeded);
            let result = Err(RequestError { attempts: attempt.number - 1, ..error });
            return Err(Failure { result, class: ErrorClass::Permanent });
        };
        let request = Request::from_parts(self.parts_for(attempt), body);
        let service = self.service.lock().clone();
        let classifier = &self.options.classifier;
        match Oneshot::new(service, request).await {
            Ok(response) => match classifier.response(response.status(), response.headers()) {
                None => Ok(response),
                Some(class) => Err(Failure { result: Ok(response), class }),
            },
            Err(error) => {
                let error = error.into();
                let class = classifier.error(&*error);
                let error = RequestError::from_inner(error);
                let result = Err(RequestError { attempts: attempt.number, ..error });
                Err(Failure { result, class })
            }
        }
    }

    /// Returns the head of the request for an attempt, which tells the server how long it waits.
    fn parts_for(&self, attempt: Attempt) -> Parts {
        let mut parts = self.parts.clone();
        if attempt.deadline == Deadline::NEVER {
            return parts;
        }
        parts.extensions.insert(attempt.deadline);
        let left = attempt.deadline.remaining();
        if grpc::is_grpc(&parts.headers) {
            grpc::write_timeout(&mut parts.headers, left);
        } else if let Some(name) = &self.options.timeout_header {
            let millis = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
            parts.headers.insert(name, millis.into());
        }
        parts
    }

    /// Returns the class of a failure. If the body cannot be sent again, there are no other attempts.
    ///
    /// With status 503, a server may refuse a request, but a proxy may have sent it to a server that
    /// did not answer. By default, Varnish then also sends `Retry-After`.
    fn class(&self, failure: &Failure<B>) -> ErrorClass {
        let is_running = self.running.load(Ordering::Acquire) > 0;
        let can_replay = self.body.can_replay(is_running);
        let is_503 = failure.result.as_ref().is_ok_and(|response| response.status() == 503);
        match failure.class {
            class @ ErrorClass::Refused { .. } if is_503 && !self.is_idempotent => {
                ErrorClass::Unrepeatable(class.outcome())
            }
            class if !can_replay => ErrorClass::Unrepeatable(class.outcome()),
            class => class,
        }
    }
}

/// Returns the last response, if there was one.
fn last_result<B>(error: CallError<Failure<B>>) -> Result<Response<B>, RequestError> {
    let CallError { cause, attempts, stop, .. } = error;
    match cause {
        AttemptError::Inner(Failure { result: Ok(mut response), .. }) => {
            response.extensions_mut().insert(stop);
            Ok(response)
        }
        AttemptError::Inner(Failure { result: Err(error), .. }) => {
            Err(RequestError { stop, ..error })
        }
        cause => Err(RequestError { cause: FailureCause::of_refusal(&cause), attempts, stop }),
    }
}

/// Counts a running attempt.
struct Running<'a> {
    running: &'a AtomicU32,
    /// The number of other attempts at the start.
    others: u32,
}

impl<'a> Running<'a> {
    fn start(running: &'a AtomicU32) -> Self {
        Self { running, others: running.fetch_add(1, Ordering::AcqRel) }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.running.fetch_sub(1, Ordering::AcqRel);
    }
}
