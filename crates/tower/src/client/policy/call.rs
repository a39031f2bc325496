//! One request on its way through a policy: sends its attempts, and tells the policy what HTTP knows about them.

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
    Attempt, AttemptError, CallError, Caller, Deadline, ErrorClass, Outcome, Permit, Policy,
};

use crate::client::classify::Classify;
use crate::client::error::{FailureCause, RequestError};
use crate::client::progress::{AttemptProgress, Failure, RequestProgress};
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
    /// Behind a lock because it may not be `Sync`.
    service: Mutex<S>,
    parts: Parts,
    body: Recorder<A>,
    is_grpc: bool,
    progress: Arc<RequestProgress>,
    /// The latest attempt, and the latest hedge.
    attempts: Mutex<[Option<Arc<AttemptProgress>>; 2]>,
    /// The report to the circuit breaker, which the body of a successful response takes over.
    report: Mutex<Option<Report>>,
    options: Arc<Options>,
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
        let progress = Arc::new(RequestProgress {
            deadline,
            is_idempotent: (options.idempotent)(&parts),
            ..RequestProgress::default()
        });
        Self {
            service: Mutex::new(service),
            body: Recorder::new(body, options.replay_up_to, &progress),
            is_grpc,
            parts,
            progress,
            attempts: Mutex::default(),
            report: Mutex::default(),
            options,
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
        Ok(response.map(|body| TrackedBody::new(body, self.report.lock().take())))
    }

    async fn send(&self, attempt: Attempt) -> Result<Response<B>, Failure<B>> {
        let (request, progress) = self.start(&attempt);
        let service = self.service.lock().clone();
        progress.classify(&*self.options.classifier, Oneshot::new(service, request).await)
    }

    /// Returns the request for an attempt, which tells the server how long it waits.
    fn start(&self, attempt: &Attempt) -> (Request<ReplayBody<A>>, Arc<AttemptProgress>) {
        let (mut parts, deadline) = (self.parts.clone(), self.progress.deadline.as_ref());
        let is_hurried =
            deadline.is_some_and(|deadline| attempt.deadline.remaining() >= deadline.remaining());
        let progress = AttemptProgress::start(Arc::clone(&self.progress), is_hurried);
        parts.extensions.insert(Arc::clone(&progress));
        self.attempts.lock()[usize::from(attempt.is_hedge)] = Some(Arc::clone(&progress));
        // Our own timeouts end with the head of the response, but a gRPC server would end the whole stream.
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
        (Request::from_parts(parts, body), progress)
    }
}

impl<S, A, B> Caller<Failure<B>> for PolicyCall<S, A> {
    fn classify(&self, failure: &Failure<B>) -> ErrorClass {
        failure.class
    }

    fn is_idempotent(&self) -> Option<bool> {
        Some(self.progress.is_idempotent)
    }

    fn can_retry(&self, error: &AttemptError<Failure<B>>) -> bool {
        match error {
            // The next server would wait for the client, too.
            AttemptError::TimedOut(_) if self.progress.upload.lock().is_stalled => false,
            AttemptError::Inner(failure) if self.progress.is_lost(failure) => false,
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
        let tried = self.progress.tried.lock().clone();
        let latest = self.attempts.lock()[0].clone();
        latest.is_some_and(|latest| {
            latest.has_other_backend(|other| !tried.iter().any(|id| **id == *other.id))
        })
    }

    fn since_upload(&self) -> Option<Duration> {
        Some(self.progress.upload.lock().last_part?.elapsed())
    }

    fn end_attempt(&self, attempt: &Attempt, outcome: Outcome, permit: Option<Permit>) {
        let Some(progress) = self.attempts.lock()[usize::from(attempt.is_hedge)].clone() else {
            return;
        };
        progress.outcome.get_or_init(|| outcome);
        let Some(mut permit) = permit else { return };
        let classifier = Arc::clone(&self.options.classifier);
        let mut report = Report::new(progress, classifier, move |outcome, _| {
            if let Some(outcome) = outcome {
                permit.report(outcome);
            }
        });
        report.on_head(outcome);
        if outcome == Outcome::Success {
            *self.report.lock() = Some(report);
        }
    }
}
