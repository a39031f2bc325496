//! The rate limits and bulkheads. The rate limits are keyed by user, so that more sockets give
//! nobody a larger share.
//!
//! The penalty for exceeding a limit must not cause even more work. If we closed the socket
//! whenever a token bucket was empty, the client would reconnect, repeat all of its subscriptions,
//! and empty the bucket again, forever (a metastable failure). These rules prevent that:
//!
//! * Subscriptions have their own, much larger limit. They are cheap, because all subscriptions in
//!   a frame share a query.
//! * A command beyond a limit gets a temporary error, and the client retries only that command,
//!   with its own backoff.
//! * Even errors take CPU time, so if a user causes too many per second, we read from their sockets
//!   more slowly (backpressure).
//! * Only a socket that ignores 1,000 errors is closed. The next socket starts counting at 0, so
//!   one disconnect does not lead to the next.

use std::time::Duration;

use common::problem::{busy, within_limit};
use common::{Error, Problem};
use voussoir::breaker::{Bulkhead, BulkheadPermit};
use voussoir::ratelimit::{Limit, Plan, RateLimiter, TokenBucket};

use crate::error::Result;
use crate::ids::{ConversationId, UserName};

/// A socket is closed when its rejected commands outnumber its accepted ones by this much.
const MAX_STRIKES: u32 = 1000;

pub(crate) struct RateLimits {
    pub(crate) messages: RateLimiter,
    /// Limits how many users one user can add to conversations.
    pub(crate) invitations: RateLimiter,
    pub(crate) uploads: RateLimiter,
    /// Bounds the memory of all running uploads.
    pub(crate) running_uploads: Bulkhead,
    /// Limits the push messages that one sender causes.
    pub(crate) pushes: RateLimiter,
    /// Limits the KiB of messages that are sent to a user, because one cheap subscription can ask
    /// for a whole history.
    deliveries: RateLimiter,
    commands: RateLimiter,
    subscriptions: RateLimiter,
    rejections: RateLimiter,
    writers: Bulkhead,
}

impl RateLimits {
    pub(crate) fn new(messages: &[Limit]) -> Result<Self, Error> {
        let (first, others) = messages.split_first().ok_or("--limit is missing")?;
        let messages = others.iter().copied().fold(Plan::new("messages", *first), Plan::and);
        // Allow two writes per conversation: the one that holds the row lock, and the next in line.
        // Any more would only tie up database connections while they wait.
        let writers = Bulkhead::builder(u32::MAX).max_per_key(2);

        Ok(Self {
            messages: RateLimiter::builder(messages).build()?,
            // This is enough to fill four groups of 500 members per hour.
            invitations: RateLimiter::new(TokenBucket::per_hour(2000)),
            // A user can upload a whole photo album (200 files) at once, and then one file every 6
            // s.
            uploads: RateLimiter::new(TokenBucket::per_hour(600).burst(200)),
            // With 64 uploads in total and 4 per user, it takes 16 users to occupy all slots.
            running_uploads: Bulkhead::builder(64).max_per_key(4).build(),
            // The small burst spreads the push messages for a large group over several seconds, so
            // that other senders' messages can reach the `notify` service in between.
            pushes: RateLimiter::new(TokenBucket::per_second(200).burst(50)),
            // One token is 1 KiB. A user gets 32 MiB at once to catch up after being offline, and
            // then 2 MiB per second.
            deliveries: RateLimiter::new(TokenBucket::per_second(2048).burst(32 * 1024)),
            // Nobody types 20 commands per second. The burst is for an app that reconnects and
            // sends many receipts at once.
            commands: RateLimiter::new(TokenBucket::per_second(20).burst(2000)),
            // An app with 200 conversations subscribes to 400 channels (messages and receipts) each
            // time it connects. This limit lets the app reconnect 20 times in a row, and then once
            // per second.
            subscriptions: RateLimiter::new(TokenBucket::per_second(500).burst(8200)),
            // Rejecting a command is cheap, so this limit slows a user's sockets down only if the
            // user causes a flood of rejections.
            rejections: RateLimiter::new(TokenBucket::per_second(1000).burst(2000)),
            // The queue is long enough for all members of a large group to write at once. Its 10 s
            // timeout matches the longest wait for the database.
            writers: writers.queue(10_000, Duration::from_secs(10)).build(),
        })
    }

    /// Waits until a conversation has capacity for another write. In PostgreSQL, each write holds a
    /// connection while it waits for the conversation's row, so the members of one busy group could
    /// take all connections.
    pub(crate) async fn write_permit(&self, id: &ConversationId) -> Result<BulkheadPermit> {
        self.writers.for_key(id).acquire_async().await.map_err(|error| busy("writes", error))
    }
}

/// How many tokens a socket's input takes from the user's rate limits.
#[derive(Clone, Copy)]
pub(crate) enum Cost {
    /// A command that takes this many tokens from the `commands` limit.
    Command(u32),
    /// A batch of this many subscriptions. Each takes one token from the `subscriptions` limit, and
    /// the database query that they share takes one more.
    Subscriptions(u32),
}

pub(crate) enum Admission {
    Run,
    Reject(Problem),
    Close,
}

/// Applies the limits of a user to one socket.
pub(crate) struct Throttle<'a> {
    limits: &'a RateLimits,
    user: &'a UserName,
    strikes: u32,
}

impl<'a> Throttle<'a> {
    pub(crate) fn new(limits: &'a RateLimits, user: &'a UserName) -> Self {
        Self { limits, user, strikes: 0 }
    }

    pub(crate) async fn admit(&mut self, cost: Cost) -> Admission {
        let RateLimits { commands, subscriptions, rejections, .. } = self.limits;
        let (decision, replies) = match cost {
            Cost::Command(cost) => (commands.check_n(self.user, cost), 1),
            Cost::Subscriptions(count) => (subscriptions.check_n(self.user, count + 1), count),
        };
        let Err(problem) = within_limit(decision, "commands") else {
            self.strikes = self.strikes.saturating_sub(1);
            return Admission::Run;
        };

        self.strikes += 1;
        if self.strikes >= MAX_STRIKES
            || rejections.until_ready_within(self.user, replies, Duration::MAX).await.is_err()
        {
            return Admission::Close;
        }
        Admission::Reject(problem)
    }

    /// Waits until the user's bandwidth limit allows sending them a frame of this size.
    pub(crate) async fn wait_to_send(&self, bytes: usize) {
        let cost = u32::try_from(bytes.div_ceil(1024)).unwrap_or(u32::MAX);
        // Ignore the result. The wait fails only if the cost exceeds the burst, and a frame is far
        // smaller than that.
        let _ = self.limits.deliveries.until_ready_within(self.user, cost, Duration::MAX).await;
    }

    /// Returns one token to the user's `commands` limit. This is used for the `publish` command,
    /// which counts against the `messages` limit instead.
    pub(crate) fn refund(&self) {
        self.limits.commands.refund(self.user, 1);
    }
}
