//! Hybrid fan-out: how a new post reaches the followers of its author.
//!
//! | | A post costs | A page of the feed costs |
//! |---|---|---|
//! | fan-out on write (push) | one row for each follower | one range of an index |
//! | fan-out on read (pull) | one row | one more range for each author |
//!
//! Feeds are read far more often than posts are written, so most posts are pushed. But a
//! celebrity's post would take millions of rows, so readers pull it.
//!
//! The choice is stored with each post, not with its author. Nothing has to be moved when an author
//! crosses the threshold, and pulling can serve as a safety valve under overload. Readers also pull
//! a post while it is still being pushed, so all followers see it as soon as it is committed, even
//! after a crash.

use std::sync::Arc;

use common::Db;
use common::db::{DbError, Tx};
use common::jobs::{self, Attempt, Job, Jobs, QueueOptions};
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::db::timelines::{Batch, Pressure};
use crate::error::Result;
use crate::post::{Delivery, Post, PostId};
use crate::user::{User, UserId};
use crate::{db, publish};

/// The maximum backlog of fan-out jobs. Beyond this backlog, new posts use fan-out on read, which
/// needs no job.
const MAX_JOBS: i64 = 10_000;

/// The maximum number of one author's posts that can be copied into timelines. Further posts use
/// fan-out on read. This limits how many rows we copy when the author gets a new follower.
const MAX_PUSHED: i64 = 1000;

/// The number of followers that one job handles. Other writes get their turn between jobs.
const FOLLOWERS_PER_JOB: i64 = 1000;

/// The number of timelines that one transaction trims or rebuilds.
const TIMELINES_PER_BATCH: i64 = 200;

/// The cursor for the first batch. It is smaller than every user id.
const START: UserId = UserId(0);

/// Decides whether an author's next post is pushed or pulled. The caller must have locked the
/// author.
pub(crate) async fn choose(tx: &mut Tx, author: &User) -> Result<Delivery, DbError> {
    let Pressure { pull_from, has_many_jobs, has_many_posts } =
        db::timelines::pressure(tx, author.id, Task::QUEUE, MAX_JOBS, MAX_PUSHED).await?;

    let is_celebrity = author.followers >= pull_from;
    if is_celebrity || has_many_jobs || has_many_posts {
        Ok(Delivery::Pulled)
    } else if author.followers == 0 {
        Ok(Delivery::Pushed)
    } else {
        Ok(Delivery::Pushing)
    }
}

/// Enqueues the first fan-out job for a new post, unless the post uses fan-out on read or its
/// author has no followers.
pub(crate) async fn start(tx: &mut Tx, post: &Post) -> Result<(), DbError> {
    if post.delivery == Delivery::Pushing {
        jobs::enqueue(tx, &Task::Push { post: post.id, author: post.author, after: START }).await?;
    }
    Ok(())
}

/// Enqueues the jobs that remove a deleted post's timeline rows and boosts. Readers already skip
/// those rows and boosts, so the jobs mainly free space.
pub(crate) async fn undo(tx: &mut Tx, post: &Post) -> Result<(), DbError> {
    if post.delivery != Delivery::Pulled {
        db::timelines::begin_retraction(tx, post.id, post.author).await?;
        let retract = Task::Retract { post: post.id, author: post.author, after: START };
        jobs::enqueue(tx, &retract).await?;
    }
    if post.boosts > 0 {
        jobs::enqueue(tx, &Task::DeleteBoosts { post: post.id }).await?;
    }
    Ok(())
}

/// Enqueues the first of the jobs that trim all timelines, by removing posts older than the
/// [retention horizon](crate::retention).
pub(crate) async fn start_trimming(tx: &mut Tx) -> Result<(), DbError> {
    jobs::enqueue(tx, &Task::Trim { after: START }).await
}

/// A fan-out job. It does one batch of work, usually for the next users with ids above `after`. If
/// more work remains, it enqueues the job for the following batch.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum Task {
    Push { post: PostId, author: UserId, after: UserId },
    Retract { post: PostId, author: UserId, after: UserId },
    Trim { after: UserId },
    DeleteBoosts { post: PostId },
}

impl Job for Task {
    const QUEUE: &str = "timelines";

    fn frees_space(&self) -> bool {
        !matches!(self, Self::Push { .. })
    }
}

pub(crate) fn spawn_workers(app: &Arc<App>, jobs: &Jobs) {
    // Retry forever, so that these jobs outlast a database outage of any length.
    let options = QueueOptions { workers: 4, attempts: u32::MAX, ..QueueOptions::default() };
    let app = Arc::clone(app);

    jobs.spawn(options, move |task, attempt| {
        let app = Arc::clone(&app);
        async move { Ok(run(&app, task, &attempt).await?) }
    });
}

/// Runs one batch. A single transaction finishes the job, stores its changes, and enqueues the next
/// job, so a crash neither loses nor repeats a batch.
async fn run(app: &App, task: Task, attempt: &Attempt) -> Result<()> {
    let mut change = app.cache.begin().await?;
    let tx = &mut change.tx;
    attempt.finish(tx).await?;

    let next = match task {
        Task::Push { post, author, after } => {
            let batch = next_followers(tx, author, after).await?;
            db::timelines::add_post(tx, post, author, batch).await?;
            if batch.last.is_none() {
                db::posts::set_delivery(tx, post, Delivery::Pushed).await?;
            }
            batch.last.map(|after| Task::Push { post, author, after })
        }
        Task::Retract { post, author, after } => {
            let batch = next_followers(tx, author, after).await?;
            db::timelines::remove_post(tx, post, author, batch).await?;
            if batch.last.is_none() {
                db::timelines::end_retraction(tx, post, author).await?;
            }
            batch.last.map(|after| Task::Retract { post, author, after })
        }
        Task::Trim { after } => {
            let batch = db::timelines::lock_next(tx, after, TIMELINES_PER_BATCH).await?;
            db::timelines::trim(tx, batch).await?;
            batch.last.map(|after| Task::Trim { after })
        }
        Task::DeleteBoosts { post } => match db::posts::any_boost(tx, post).await? {
            Some((author, boost)) => {
                publish::delete(app, &mut change, author, boost).await?;
                Some(task)
            }
            None => None,
        },
    };

    if let Some(next) = next {
        jobs::enqueue(&mut change.tx, &next).await?;
    }

    change.commit().await
}

async fn next_followers(tx: &mut Tx, author: UserId, after: UserId) -> Result<Batch, DbError> {
    // Lock the author, as unfollowing does. Otherwise, we could push the post to a user who is
    // unfollowing right now, and the post would stay in that user's timeline.
    db::users::lock(tx, author).await?;
    db::follows::next_followers(tx, author, after, FOLLOWERS_PER_JOB).await
}

/// Rebuilds all timelines from the posts and follows. This is safe while other nodes are running.
pub(crate) async fn rebuild(db: &Db) -> Result<(), DbError> {
    tracing::info!("rebuilding all timelines");

    let mut next = Some(START);
    while let Some(after) = next {
        let mut tx = db.begin().await?;
        let batch = db::timelines::lock_next(&mut tx, after, TIMELINES_PER_BATCH).await?;
        db::timelines::rebuild(&mut tx, batch).await?;
        tx.commit().await?;
        next = batch.last;
    }

    Ok(())
}
