//! One request in a policy: sends its attempts, and tells the policy what HTTP knows about them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderName, Request, Response};
use http_body::Body;
use parking_lot::Mutex;
use tower::util::Oneshot;
use tower::{BoxError, Service};
use voussoir_breaker::{
    Attempt, AttemptError, CallError, Caller, Deadline, ErrorClass, Permit, Policy,
};
use voussoir_core::internal::{AttemptFacts, Ending, judge};

use super::permit::follow_body;
use crate::client::classify::Classify;
use crate::client::error::{FailureCause, RequestError};
use crate::client::failure::{self, Failure};
use crate::client::progress::{AttemptProgress, RequestProgress};
use crate::client::replay_body::{Recorder, ReplayBody};
use crate::client::report::Report;
use crate::client::tracked_body::TrackedBody;
use crate::grpc;

/// The options of a [`PolicyLayer`](crate::PolicyLayer), except for the policy.
#[derive(Clone)]
pub(super) struct Options {
    pub(super) classifier: Arc<dyn Classify>,
    pub(super) idempotent: Arc<dyn Fn(&Parts) -> bool + Send + Sync>,
    pub(super) replay_up_to: usize,
    pub(super) timeout_header: Option<HeaderName>,
}

/// The data that all attempts of a request share.
pub(super) struct PolicyCall<S, A> {
    parts: Parts,
    body: Recorder<A>,
    is_grpc: bool,
    is_idempotent: bool,
    progress: Arc<RequestProgress>,
    options: Arc<Options>,
    /// Only one task uses it, but hedged attempts share it in a future that must be `Send`.
    state: Mutex<State<S>>,
}

struct State<S> {
    service: S,
    /// The running attempt, and the running hedge.
    attempts: [Option<Arc<AttemptProgress>>; 2],
    /// The report to the circuit breaker, which the body of a successful response takes over.
    report: Option<Box<Report>>,
}

impl<S, A, B> PolicyCall<S, A>
where
    S: Service<Request<ReplayBody<A>>, Response = Response<B>> + Clone,
    S::Error: Into<BoxError>,
    A: Body<Data = Bytes, Error: Into<BoxError>>,
{
    pub(super) fn new(service: S, parts: Parts, body: A, options: Arc<Options>) -> Self {
        let is_grpc = grpc::is_grpc(&parts.method, parts.version, &parts.headers);
        let in_header =
            is_grpc.then(|| grpc::timeout(&parts.headers)).flatten().map(Deadline::within);
        let in_extensions = parts.extensions.get().cloned();
        let deadline = in_header.into_iter().chain(in_extensions).min_by_key(Deadline::remaining);
        let progress = Arc::new(RequestProgress::new(deadline));

        Self {
            body: Recorder::new(body, options.replay_up_to, &progress),
            is_grpc,
            is_idempotent: (options.idempotent)(&parts),
            parts,
            progress,
            options,
            state: Mutex::new(State { service, attempts: [None, None], report: None }),
        }
    }

    /// Sends the request, several times if the policy says so. If all attempts fail, returns the last response or error.
    pub(super) async fn run(
        &self,
        mut policy: Policy,
    ) -> Result<Response<TrackedBody<B>>, RequestError> {
        if let Some(deadline) = &self.progress.deadline {
            policy = policy.until(deadline.clone());
        }

        let result = policy.call_for(self, |attempt| self.send(attempt)).await;
        let response = result.or_else(|CallError { cause, attempts, stop, .. }| match cause {
            AttemptError::Inner(Failure { result: Ok(mut response), .. }) => {
                response.extensions_mut().insert(stop);
                Ok(response)
            }
            AttemptError::Inner(Failure { result: Err(error), .. }) => {
                Err(RequestError { attempts, stop, ..error })
            }
            cause => Err(RequestError { cause: FailureCause::of_refusal(&cause), attempts, stop }),
        })?;

        let report = self.state.lock().report.take();
        Ok(response.map(|body| TrackedBody::new(body, report)))
    }

    async fn send(&self, attempt: Attempt) -> Result<Response<B>, Failure<B>> {
        let progress = AttemptProgress::start(Arc::clone(&self.progress), attempt.is_hurried);
        let service = {
            let mut state = self.state.lock();
            state.attempts[usize::from(attempt.is_hedge)] = Some(Arc::clone(&progress));
            state.service.clone()
        };

        let result = Oneshot::new(service, self.request(&attempt, progress)).await;
        failure::check(&*self.options.classifier, result)
    }

    /// Returns the request for an attempt, which tells the server how long it waits.
    fn request(&self, attempt: &Attempt, progress: Arc<AttemptProgress>) -> Request<ReplayBody<A>> {
        let deadline = self.progress.deadline.as_ref();
        let mut parts = self.parts.clone();
        parts.extensions.insert(progress);

        // Our own timeouts end with the response headers, but a gRPC server would end the whole stream.
        if let Some(deadline) = deadline.filter(|_| self.is_grpc) {
            grpc::write_timeout(&mut parts.headers, deadline.remaining());
        }

        let body = self.body.next_body(attempt.is_hedge);
        if let Some(name) = &self.options.timeout_header {
            parts.headers.remove(name);
            // An upload moves the deadline of the attempt, which the server would not learn.
            if let Some(deadline) =
                if body.is_end_stream() { Some(&attempt.deadline) } else { deadline }
            {
                let millis = u64::try_from(deadline.remaining().as_millis()).unwrap_or(u64::MAX);
                parts.headers.insert(name, millis.into());
            }
        }

        Request::from_parts(parts, body)
    }
}

impl<S, A, B> Caller<Failure<B>> for PolicyCall<S, A> {
    fn classify(&self, failure: &Failure<B>) -> ErrorClass {
        failure.class
    }

    fn ending(&self, failure: &Failure<B>, _: ErrorClass) -> Ending {
        failure.ending()
    }

    fn is_idempotent(&self) -> Option<bool> {
        Some(self.is_idempotent)
    }

    fn can_retry(&self, error: &AttemptError<Failure<B>>) -> bool {
        match error {
            // The next server would wait for the client, too.
            AttemptError::TimedOut(_) if self.progress.upload().is_stalled => false,
            AttemptError::Inner(failure) if failure.is_unavailable() && !self.is_idempotent => {
                false
            }
            _ => self.body.pause_for_retry(),
        }
    }

    fn can_hedge(&self) -> bool {
        // A hedge with the same key would wait for the first attempt, or win with status 409.
        !self.parts.headers.contains_key("idempotency-key") && self.body.can_hedge()
    }

    fn release_connection(&self, failure: Failure<B>) -> Failure<B> {
        let describe = |response: Response<B>| match grpc::status(response.headers()) {
            Some(code) => format!("the server answered with gRPC status {code}"),
            None => format!("the server answered with status {}", response.status()),
        };
        Failure {
            result: failure
                .result
                .and_then(|response| Err(RequestError::from_inner(describe(response)))),
            ..failure
        }
    }

    fn has_untried_server(&self) -> bool {
        self.progress.has_untried_backend()
    }

    fn since_upload(&self) -> Option<Duration> {
        Some(self.progress.upload().last_part?.elapsed())
    }

    fn end_attempt(&self, attempt: &Attempt, facts: AttemptFacts, permit: Option<Permit>) {
        let progress = self.state.lock().attempts[usize::from(attempt.is_hedge)].take();
        let Some(progress) = progress else { return };

        let facts = progress.complete(facts);
        if matches!(facts.ending, Ending::Timeout | Ending::LateTimer) {
            progress.timed_out.get_or_init(|| facts);
        }

        let Some(permit) = permit else { return };
        if facts.ending == Ending::Response {
            // Only the headers have arrived, so the body decides.
            let report = follow_body(permit, progress, Arc::clone(&self.options.classifier));
            self.state.lock().report = Some(report);
        } else {
            permit.finish(judge(facts));
        }
    }
}
