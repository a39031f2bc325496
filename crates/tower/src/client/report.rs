//! Follows an attempt to the end of its response, and reports its outcome to a balancer or a circuit breaker.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use http::{HeaderMap, StatusCode};
use tokio::time::{Instant, Sleep, sleep};
use voussoir_breaker::{Deadline, ErrorClass, Outcome};

use crate::client::classify::Classify;
use crate::client::progress::AttemptProgress;

/// A body that still runs after this time counts as a success, so that streams prove in time that their server works.
const LONG_BODY: Duration = Duration::from_millis(250);

/// Servers cut off clients that read slowly. A client counts as slow if it has delayed the body by this time in all.
const SLOW_READER: Duration = Duration::from_secs(1);

pub(crate) struct Report {
    /// Owns the pick or the permit, and gets the outcome and the response time. `None` tells of a good head.
    receiver: Box<dyn FnMut(Option<Outcome>, Duration) + Send + Sync>,
    attempt: Arc<AttemptProgress>,
    classifier: Arc<dyn Classify>,
    /// `None` until the head of the response has arrived.
    response_time: Option<Duration>,
    reported: Option<Outcome>,
    long_body: Option<Pin<Box<Sleep>>>,
    /// When the client got the head or the last frame, if it has not asked for more since.
    unread_since: Option<Instant>,
    delay_by_reader: Duration,
}

impl Report {
    pub(crate) fn new(
        attempt: Arc<AttemptProgress>,
        classifier: Arc<dyn Classify>,
        receiver: impl FnMut(Option<Outcome>, Duration) + Send + Sync + 'static,
    ) -> Self {
        Self {
            receiver: Box::new(receiver),
            attempt,
            classifier,
            response_time: None,
            reported: None,
            long_body: None,
            unread_since: None,
            delay_by_reader: Duration::ZERO,
        }
    }

    /// Notes the head of the response, or an error in its place. A success depends on the body, so it is sent later.
    pub(crate) fn on_head(&mut self, outcome: Outcome) {
        self.response_time = Some(self.attempt.response_time());
        self.unread_since = Some(Instant::now());
        if outcome == Outcome::Success {
            (self.receiver)(None, Duration::ZERO);
        } else {
            self.send(outcome);
        }
    }

    /// Notes a poll of a body that has not ended.
    pub(crate) fn on_poll(&mut self, has_frame: bool, context: &mut Context<'_>) {
        self.add_delay_by_reader();
        self.unread_since = has_frame.then(Instant::now);
        if self.reported.is_none() {
            let long_body = self.long_body.get_or_insert_with(|| Box::pin(sleep(LONG_BODY)));
            if long_body.as_mut().poll(context).is_ready() {
                self.send(Outcome::Success);
            }
        }
    }

    pub(crate) fn on_trailers(&mut self, trailers: &HeaderMap) {
        let left = self.attempt.request.deadline.as_ref().map(Deadline::remaining);
        match self.attempt.classify_response(&*self.classifier, StatusCode::OK, trailers) {
            None => {}
            // The stream has reached the deadline that the client chose. Servers may round it down.
            Some(ErrorClass::TimedOut)
                if left.is_some_and(|left| left < Duration::from_secs(1)) => {}
            Some(class) => self.on_failed_body(class.outcome()),
        }
    }

    pub(crate) fn on_failed_body(&mut self, outcome: Outcome) {
        self.add_delay_by_reader();
        self.send(if self.delay_by_reader >= SLOW_READER { Outcome::Ignored } else { outcome });
    }

    fn add_delay_by_reader(&mut self) {
        self.delay_by_reader +=
            self.unread_since.take().map_or(Duration::ZERO, |since| since.elapsed());
    }

    /// Sends the first outcome, and the failure of a long body after its success.
    fn send(&mut self, outcome: Outcome) {
        let outcome = self.attempt.judge(outcome);
        if self.reported.is_none_or(|reported| reported == Outcome::Success && outcome.is_failure())
        {
            self.reported = Some(outcome);
            (self.receiver)(
                Some(outcome),
                self.response_time.unwrap_or_else(|| self.attempt.response_time()),
            );
        }
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        if self.response_time.is_some() {
            self.send(Outcome::Success);
        } else {
            // A timeout between the policy and the balancer drops the attempt without an outcome.
            self.send(self.attempt.outcome.get().copied().unwrap_or(Outcome::Abandoned));
        }
    }
}
