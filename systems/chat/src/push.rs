//! Push messages for members who have not confirmed a message. We go by receipts instead of
//! presence, because a phone that has lost its network still looks connected.
//!
//! One request for each message and member would turn 50 lines to a group of 500 into 25,000
//! requests, and all other users would wait behind them. So the fan-out has two stages, and each
//! bounds the work:
//!
//! 1. A conversation has one pending [`Round`], which covers all of its new messages (coalescing).
//!    The more members a round reaches, the longer the pause before the next one.
//! 2. A round enqueues one [`Push`] for each member who needs one. These jobs belong to the sender,
//!    and the queue gives senders equal shares (fair queueing). A rate limit for each sender keeps
//!    any backlog in our queue instead of passing it on to `notify`, which cannot tell our senders
//!    apart and so could not be fair to them.

mod notify;

use std::sync::Arc;
use std::time::Duration;

use common::client::Client;
use common::db::Db;
use common::jobs::{self, Attempt, Job, JobError, Jobs, NewJob, QueueOptions};
use common::time::millis;
use common::{Error, trace};
use prometheus_client::registry::Registry;
use serde::{Deserialize, Serialize};

use self::notify::{Notification, Notify};
use crate::db::pushes::{self, Summary};
use crate::ids::{ConversationId, Seq, UserName};
use crate::options::Options;
use crate::rate_limit::RateLimits;

/// How much each recipient of a `Round` adds to the pause before the conversation's next round of
/// push messages. A group with 500 offline members thus has at most one round every 25 seconds,
/// however many messages it gets.
const PAUSE_PER_RECIPIENT: Duration = Duration::from_millis(50);

/// An upper bound for the pause between two `Round` jobs of a conversation. If the database reports
/// a longer pause, the clock must have jumped back, so we ignore that pause.
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// How long we keep trying to send a push message. After that, it is of little use.
const TTL: Duration = Duration::from_hours(1);

/// The maximum number of attempts for each job. With the default backoff, this is enough to keep
/// retrying for the whole [`TTL`].
const ATTEMPTS: u32 = 16;

/// The highest count of new messages that a push message shows, as in "100 or more".
const MAX_COUNT: u32 = 100;

/// A job that finds the members of a conversation who need a push message.
#[derive(Serialize, Deserialize)]
struct Round {
    id: ConversationId,
    /// The message for which this round was scheduled. The round treats all messages up to this one
    /// as old enough for a push message, even if the clock has jumped back and they look too
    /// recent.
    seq: Seq,
    traceparent: Option<String>,
}

impl Job for Round {
    const QUEUE: &str = "push";
}

/// A job that sends one member a push message about their undelivered messages. The text is chosen
/// when the job runs, so it is up to date even if the job had to wait.
#[derive(Serialize, Deserialize)]
struct Push {
    conversation: ConversationId,
    user: UserName,
    traceparent: Option<String>,
}

impl Job for Push {
    const QUEUE: &str = "notify";
}

pub(crate) struct Pushes {
    db: Db,
    limits: Arc<RateLimits>,
    notify: Notify,
    /// How long members have to confirm a message before they get a push message about it.
    delay: Duration,
}

impl Pushes {
    /// Starts the workers, or returns `None` if the options ask for no push messages.
    pub(crate) fn start(
        options: &Options,
        db: &Db,
        jobs: &Jobs,
        limits: &Arc<RateLimits>,
        registry: &mut Registry,
    ) -> Result<Option<Arc<Self>>, Error> {
        let (Some(url), Some(token)) = (&options.notify, &options.notify_token) else {
            return Ok(None);
        };
        let pushes = Arc::new(Self {
            db: db.clone(),
            limits: Arc::clone(limits),
            notify: Notify::new(url, token, registry)?,
            delay: options.notify_after,
        });

        let queue = QueueOptions { attempts: ATTEMPTS, ..QueueOptions::default() };

        let worker = Arc::clone(&pushes);
        jobs.spawn(queue.clone(), move |round, attempt| Arc::clone(&worker).run(round, attempt));

        let worker = Arc::clone(&pushes);
        jobs.spawn(queue, move |push: Push, _| {
            trace::within(push.traceparent.clone(), Arc::clone(&worker).send(push))
        });

        Ok(Some(pushes))
    }

    /// Returns the [`Round`] job to enqueue for a new message. The queue drops the job if the
    /// conversation already has a pending round.
    pub(crate) fn round_for(&self, id: &ConversationId, seq: Seq) -> NewJob {
        Round { id: id.clone(), seq, traceparent: trace::current() }.after(self.delay)
    }

    async fn run(self: Arc<Self>, round: Round, attempt: Attempt) -> Result<(), JobError> {
        let id = &round.id;
        let mut tx = self.db.begin().await?;
        let Some(progress) = pushes::lock(&mut tx, id).await? else { return Ok(()) };
        let mut pushed = progress.pushed_seq;
        let mut pause = Duration::from_millis(progress.pause);

        let mut new_jobs = Vec::new();
        if (pause.is_zero() || pause > MAX_PAUSE)
            && let Some(last) =
                pushes::last_due(&mut tx, id, pushed, round.seq, millis(self.delay)).await?
        {
            let recipients = pushes::recipients(&mut tx, id, pushed, last.seq).await?;
            pause = PAUSE_PER_RECIPIENT * u32::try_from(recipients.len())?;
            pushed = last.seq;
            pushes::record_round(&mut tx, id, pushed, pause).await?;
            new_jobs.extend(recipients.into_iter().map(|user| round.push_to(user, &last.sender)));
        }

        // Schedule another round for any remaining messages, which are too recent or arrived during
        // the pause. Enqueue a new job instead of postponing this one, because a postponed job
        // loses its deduplication key, and rounds would pile up.
        if let Some(next) = pushes::first_after(&mut tx, id, pushed).await? {
            let age = Duration::from_millis(next.age.try_into().unwrap_or(0));
            let wait = self.delay.saturating_sub(age).max(pause.min(MAX_PAUSE));
            // Pass the trace on only if the next round is for the same message as this round. That
            // happens when this round ran before the pause between rounds was over, and so could
            // not send anything.
            let traceparent = round.traceparent.clone().filter(|_| next.seq == round.seq);
            let round = Round { id: id.clone(), seq: next.seq, traceparent };
            new_jobs.push(round.after(wait).owner(next.sender.client()));
        }

        jobs::enqueue_all(&mut tx, new_jobs).await?;
        attempt.finish(&mut tx).await?;
        Ok(tx.commit().await?)
    }

    async fn send(self: Arc<Self>, push: Push) -> Result<(), JobError> {
        let Push { conversation, user, .. } = &push;
        // Wait for the sender's rate limit. This blocks a worker for only milliseconds, and the
        // fair queue gives the next free worker to whichever sender's turn it is.
        self.limits.pushes.until_ready_unbounded(&Client::current()).await;

        // Look up the undelivered messages only now. Since this job was enqueued, the member may
        // have confirmed the messages, left the group, or blocked the sender.
        let summary = pushes::summary(&self.db, conversation, user, MAX_COUNT).await?;
        let Some(Summary { last, count }) = summary else { return Ok(()) };

        let title = match count {
            1 => last.sender.to_string(),
            MAX_COUNT => format!("{} ({count} or more new messages)", last.sender),
            _ => format!("{} ({count} new messages)", last.sender),
        };
        // Derive the idempotency key from the content, so that jobs that have piled up during an
        // outage result in only one push message.
        let key = format!("{conversation} {user} {} {} {count}", last.seq, last.at);
        self.notify.send(Notification { user, key, title, text: last.preview() }).await
    }
}

impl Round {
    fn after(&self, delay: Duration) -> NewJob {
        NewJob::new(self).key(self.id.to_string()).delay(delay).ttl(delay.saturating_add(TTL))
    }

    fn push_to(&self, user: UserName, sender: &UserName) -> NewJob {
        let key = format!("{} {user}", self.id);
        let push =
            Push { conversation: self.id.clone(), user, traceparent: self.traceparent.clone() };
        NewJob::new(&push).key(key).owner(sender.client()).ttl(TTL)
    }
}
