//! The state machine of one server. Each turn accepts calls, reads replies, expires calls, connects, and writes.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use redis::{ConnectionAddr, Value};
use tokio::sync::mpsc;
use tokio::task::unconstrained;
use tokio::time::{Instant, Sleep, sleep_until};

use super::connector::Connector;
use super::outage::Outage;
use crate::connection::call::{Call, Failure};
use crate::connection::endpoint::{Cause, ConnectError, Endpoint};
use crate::connection::health::Health;
use crate::connection::link::{Link, LinkState};
use crate::connection::queue::Queue;
use crate::error::{RedisError, is_outage};

/// Calls fail fast once the server has failed for their timeout, or for this time.
const FAIL_FAST_AFTER: Duration = Duration::from_secs(1);

/// A call that comes this long after the previous one never fails fast. Rare calls cost little, and each of them
/// matters.
const RARE: Duration = Duration::from_millis(500);

/// The timers of an idle process are never this late. Those of Windows have a precision of 16 ms.
const CLEARLY_LATE: Duration = Duration::from_millis(20);

/// How long a timeout is postponed if this process was stalled.
const GRACE: Duration = Duration::from_millis(50);

/// Opening a connection takes a busy runtime about this many turns. A reply needs none: the socket shows it.
const GRACES_TO_CONNECT: u32 = 16;

/// Keeps a turn short, however fast calls arrive.
const CALLS_PER_TURN: usize = 4_096;

pub(super) struct Task {
    address: ConnectionAddr,
    health: Option<Arc<Health>>,
    /// `None` once the node has been dropped.
    inbox: Option<mpsc::UnboundedReceiver<Call>>,
    queue: Queue,
    link: Option<Link>,
    connector: Connector,

    /// Since when this node has been waiting for a reply or a connection.
    silent_since: Option<Instant>,
    /// How often a timeout has been postponed during this silence.
    graces: u32,
    /// When to look for calls that have timed out.
    next_check: Option<Instant>,

    /// The first failure since the last sign of life, and the latest reason.
    failing: Option<(Instant, ConnectError)>,
    /// When the last call arrived that was not urgent.
    last_call: Instant,
    last_timeout: Option<Instant>,
    outage: Option<Outage>,
    timer: Pin<Box<Sleep>>,
}

impl Task {
    pub(super) fn new(
        endpoint: Endpoint,
        health: Option<Arc<Health>>,
        inbox: mpsc::UnboundedReceiver<Call>,
    ) -> Self {
        let now = Instant::now();
        Self {
            address: endpoint.address.clone(),
            health,
            inbox: Some(inbox),
            queue: Queue::default(),
            link: None,
            connector: Connector::new(endpoint, now),
            silent_since: None,
            graces: 0,
            next_check: None,
            failing: None,
            last_call: now,
            last_timeout: None,
            outage: None,
            timer: Box::pin(sleep_until(now)),
        }
    }

    pub(super) async fn run(mut self) {
        // With tokio's budget, a turn could end before its calls are written. Each turn is bounded anyway.
        unconstrained(poll_fn(|context| self.turn(context))).await;
    }

    fn turn(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let now = Instant::now();
        self.accept_calls(context, now);
        self.read_replies(context, now);
        self.expire_calls(now);

        if self.inbox.is_none() {
            self.fail_queue(|| Failure::Retired);
            if !self.calls().any(|call| call.is_awaited()) {
                return Poll::Ready(());
            }
        } else {
            self.connect(context, now);
            self.probe(context, now);
            self.write_calls(context, now);
        }

        self.start_timer(context);
        Poll::Pending
    }

    fn accept_calls(&mut self, context: &mut Context<'_>, now: Instant) {
        for _ in 0..CALLS_PER_TURN {
            match self.inbox.as_mut().map(|inbox| inbox.poll_recv(context)) {
                Some(Poll::Ready(Some(call))) => self.accept(call, now),
                Some(Poll::Ready(None)) => self.inbox = None,
                Some(Poll::Pending) | None => return,
            }
        }
        context.waker().wake_by_ref();
    }

    fn accept(&mut self, mut call: Call, now: Instant) {
        let is_urgent = call.request.is_urgent();
        let is_long_ago = |time: Instant| now >= time + RARE;
        let is_rare = is_long_ago(self.last_call) && self.last_timeout.is_none_or(is_long_ago);
        if !is_urgent {
            self.last_call = now;
        }

        // The rules of a request share one timeout, even if a new connection has been opened meanwhile.
        if self.last_timeout.is_some_and(|timeout| call.has_used_its_time_since(timeout)) {
            let error = ConnectError::silence(call.timeouts.silence).at(&self.address);
            return call.finish(Err(Failure::Unsent(error)));
        }

        match &self.failing {
            Some((since, error)) if !is_rare && !is_urgent => {
                if now >= *since + call.timeouts.silence.min(FAIL_FAST_AFTER) {
                    return call.finish(Err(Failure::Unsent(error.clone())));
                }
            }
            Some(_) if is_urgent => {}
            _ => self.connector.skip_pause(now),
        }

        self.check_at(call.next_check(self.silent_since.unwrap_or(now), now));
        self.queue.push(call);
    }

    fn read_replies(&mut self, context: &mut Context<'_>, now: Instant) {
        if let Some(link) = &mut self.link {
            link.drive(context);
        }

        while let Some(Poll::Ready(reply)) = self.link.as_mut().map(|it| it.poll_reply(context)) {
            match reply {
                Some((call, value)) => self.finish(call, value, now),
                None => self.close_link(),
            }
        }
    }

    fn finish(&mut self, mut call: Call, value: Value, now: Instant) {
        self.note_sign_of_life();
        let Some(link) = &mut self.link else { return };
        if link.state == LinkState::Silent {
            link.state = LinkState::Working;
        }

        let error = match value {
            Value::ServerError(error) => redis::RedisError::from(error),
            value => {
                self.connector.reset(now);
                return call.finish(Ok(value));
            }
        };

        let code = error.code().unwrap_or_default();
        if is_outage(&error) || matches!(code, "NOSCRIPT" | "MOVED" | "ASK" | "TRYAGAIN") {
            call.request.note_refused();
        }

        if code == "NOSCRIPT" {
            link.forget_scripts();
            return self.queue.push_first(call);
        }
        if code == "READONLY" {
            link.state = LinkState::OnReplica;
            if !call.has_met_replica {
                call.has_met_replica = true;
                return self.queue.push_first(call);
            }
        }

        if is_outage(&error) {
            let reason = format!("{}: {error}", self.address);
            self.begin_outage(&reason, || Outage::new(Some(&call), now));
        }
        call.finish(Err(Failure::Refused(error)));
    }

    /// Fails the calls for which the server has been silent for too long, and starts to replace the connection.
    fn expire_calls(&mut self, now: Instant) {
        let Some(due) = self.next_check.take_if(|due| *due <= now) else { return };

        // The reply has arrived, but this process has been too busy to notice.
        if self.link.as_ref().is_some_and(Link::is_readable) {
            self.silent_since = None;
        }
        let since = self.silent_since.unwrap_or(now);

        if self.calls().any(|call| call.is_overdue(since, now)) && self.grant_grace(now - due) {
            return self.check_at(now + GRACE);
        }

        let has_timed_out = self.fail_overdue_calls(since, now);
        if let Some(link) = self.link.as_mut().filter(|link| !link.is_idle()) {
            // Replacing the connection costs nothing if all of its calls can be retried.
            let can_repeat = link.calls().all(|call| call.request.is_repeatable());
            let wants_repeat =
                link.calls().any(|it| it.repeat_at(since).is_some_and(|at| at <= now));
            if has_timed_out || (can_repeat && wants_repeat) {
                link.state = LinkState::Silent;
            }
        }

        let waiting = self.calls().filter(|call| !call.has_ended());
        self.next_check = waiting.map(|call| call.next_check(since, now)).min();
    }

    /// Fails the calls that have timed out. Returns whether there were any.
    fn fail_overdue_calls(&mut self, silent_since: Instant, now: Instant) -> bool {
        let address = self.address.clone();
        let mut first = None;
        for call in self.calls().filter(|call| call.is_overdue(silent_since, now)) {
            let error = ConnectError::silence(call.timeouts.silence).at(&address);
            first.get_or_insert_with(|| (error.clone(), Outage::new(Some(call), now)));

            if call.request.may_have_run() {
                call.fail(RedisError::TimedOut(call.timeouts.silence));
            } else {
                call.finish(Err(Failure::Unsent(error)));
            }
        }
        self.queue.prune();

        let Some((error, outage)) = first else { return false };
        self.last_timeout = Some(now);
        self.begin_outage(&error.reason, || outage);
        self.note_failure(error, now);
        true
    }

    /// Returns whether a stall of this process may be the reason for the silence.
    fn grant_grace(&mut self, lateness: Duration) -> bool {
        let most = if self.link.is_some() { 1 } else { GRACES_TO_CONNECT };
        let is_granted = lateness > CLEARLY_LATE && self.failing.is_none() && self.graces < most;
        self.graces += u32::from(is_granted);
        is_granted
    }

    fn connect(&mut self, context: &mut Context<'_>, now: Instant) {
        if !self.needs_connection() {
            // A silent connection may have answered after all.
            return self.connector.cancel();
        }
        let Poll::Ready(result) = self.connector.poll(context, now) else { return };

        match result {
            Ok(link) => {
                self.close_link();
                self.link = Some(link);
                self.note_sign_of_life();
                self.health.iter().for_each(|health| health.count_connection());
            }
            Err(error) => {
                self.begin_outage(&error.reason, || Outage::new(None, now));
                // After a silence, the next attempt may still be in time for them.
                if error.cause != Cause::Silence {
                    self.fail_queue(|| Failure::Unsent(error.clone()));
                }
                self.note_failure(error, now);
            }
        }
    }

    fn needs_connection(&self) -> bool {
        self.link.as_ref().is_none_or(|link| link.state == LinkState::Silent)
    }

    fn probe(&mut self, context: &mut Context<'_>, now: Instant) {
        if self.outage.take_if(|outage| outage.is_over(context)).is_some() {
            self.health.iter().for_each(|health| health.note_up(&self.address.to_string()));
        }

        if self.next_probe().is_some_and(|due| due <= now)
            && let Some(outage) = &mut self.outage
        {
            let probe = outage.start_probe(now);
            self.accept(probe, now);
        }
    }

    fn next_probe(&self) -> Option<Instant> {
        self.outage.as_ref().filter(|_| !self.needs_connection())?.next_probe()
    }

    fn write_calls(&mut self, context: &mut Context<'_>, now: Instant) {
        let Some(link) = self.link.as_mut().filter(|_| !self.queue.is_empty()) else { return };

        // An idle connection has nothing to read but an EOF. A call that is written to it could not be retried.
        if link.is_idle() && link.is_readable() {
            self.close_link();
            return context.waker().wake_by_ref();
        }

        while link.can_write()
            && let Some(mut call) = self.queue.pop()
        {
            if call.has_queued_too_long(now) {
                let was_sent = call.request.may_have_run();
                call.fail(RedisError::Overloaded { waited: call.timeouts.queue, was_sent });
            } else if call.is_awaited() {
                link.send(call, context);
            }
        }

        link.drive(context);
    }

    fn start_timer(&mut self, context: &mut Context<'_>) {
        let is_owed = self.link.as_ref().is_none_or(|link| !link.is_idle());
        self.silent_since = is_owed.then(|| self.silent_since.unwrap_or_else(Instant::now));

        let is_active = self.inbox.is_some();
        let next_attempt = (is_active && self.needs_connection()).then(|| self.connector.due());
        let next_probe = self.next_probe().filter(|_| is_active);
        let Some(due) = [self.next_check, next_attempt, next_probe].into_iter().flatten().min()
        else {
            return;
        };

        if self.timer.deadline() != due {
            self.timer.as_mut().reset(due);
        }
        if self.timer.poll_unpin(context).is_ready() {
            context.waker().wake_by_ref();
        }
    }

    /// Closes the connection. Its calls may have run, so only the idempotent ones are retried.
    fn close_link(&mut self) {
        for mut call in self.link.take().into_iter().flat_map(Link::close) {
            if call.is_awaited() && call.request.is_repeatable() {
                self.queue.push_first(call);
            } else {
                call.fail(RedisError::Disconnected);
            }
        }
    }

    fn fail_queue(&mut self, failure: impl Fn() -> Failure) {
        while let Some(mut call) = self.queue.pop() {
            call.finish(Err(failure()));
        }
    }

    /// Returns the calls in flight and in the queue.
    fn calls(&mut self) -> impl Iterator<Item = &mut Call> {
        self.link.iter_mut().flat_map(Link::calls).chain(self.queue.calls())
    }

    fn check_at(&mut self, time: Instant) {
        self.next_check = Some(self.next_check.map_or(time, |other| other.min(time)));
    }

    fn note_sign_of_life(&mut self) {
        self.silent_since = None;
        self.graces = 0;
        self.failing = None;
    }

    fn note_failure(&mut self, error: ConnectError, now: Instant) {
        let since = self.failing.as_ref().map_or(now, |(since, _)| *since);
        self.failing = Some((since, error));
    }

    fn begin_outage(&mut self, reason: &str, outage: impl FnOnce() -> Outage) {
        // Nobody needs a server that has been replaced.
        let health = self.health.as_ref().filter(|_| self.inbox.is_some());
        if let Some(health) = health.filter(|_| self.outage.is_none()) {
            health.note_down(&self.address.to_string(), reason);
            self.outage = Some(outage());
        }
    }
}
