//! Chooses the jobs that run next, by self-clocked fair queueing (Golestani, 1994).
//!
//! Each waiting job gets a *turn*, which is its virtual finish time. The turn is the job's cost
//! plus a starting point, which is the later of its owner's last turn and the turn that the queue
//! has reached. Workers lease the jobs with the lowest turns. As a result, owners get equal shares
//! of the total cost, a new owner's jobs overtake the backlog of others, and an expensive job
//! starts once the queue has done an equal amount of other work.
//!
//! Turns are only assigned while there is a backlog, or if `max_per_owner` is set. Otherwise,
//! leasing takes just one statement. This works because turns are negative numbers, so a single
//! index sorts the jobs that have a turn first, and the others by their due time.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::QueueOptions;
use super::attempt::{Attempt, Lease};
use super::enqueue::random;
use crate::db::{self, Db, DbError, Sql, sql};
use crate::time::millis;

const FIRST_TURN: i64 = -(1 << 62);

/// The maximum number of jobs to which one SQL statement assigns a turn (a position in the fair
/// queue).
const TURNS_PER_STATEMENT: u64 = 2000;

/// How often new jobs are assigned a turn (a position in the fair queue) while there is a backlog.
/// Until a job has its turn, it sorts behind the whole backlog.
const TURNS_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Scheduler<'a> {
    db: &'a Db,
    queue: &'static str,
    options: &'a QueueOptions,
    /// Whether the last call to `lease` may have left due jobs in the queue.
    has_backlog: bool,
    next_turns: Instant,
    /// The highest turn (position in the fair queue) among the jobs that this worker has leased. It
    /// is reset to `None` once it is stored in the `job_queues` table.
    reached: Option<i64>,
    /// When leasing last failed.
    failed_at: Option<Instant>,
}

struct JobRow {
    id: String,
    payload: String,
    owner: String,
    attempts: i64,
    leased_turn: Option<i64>,
    is_expired: bool,
}

db::from_row!(JobRow { id, payload, owner, attempts, leased_turn, is_expired });

impl<'a> Scheduler<'a> {
    pub(super) fn new(db: &'a Db, queue: &'static str, options: &'a QueueOptions) -> Self {
        Self {
            db,
            queue,
            options,
            has_backlog: true,
            next_turns: Instant::now(),
            reached: None,
            failed_at: None,
        }
    }

    /// Leases up to `count` jobs, in the order of their turns.
    pub(super) async fn lease(&mut self, count: usize) -> Result<Vec<Attempt>, DbError> {
        let attempts = self.try_lease(count).await;
        if attempts.is_err() {
            self.failed_at = Some(Instant::now());
        }
        attempts
    }

    async fn try_lease(&mut self, count: usize) -> Result<Vec<Attempt>, DbError> {
        if self.has_backlog && self.next_turns <= Instant::now() {
            self.give_turns().await?;
            self.next_turns = Instant::now() + TURNS_INTERVAL;
        }

        // Assume a backlog until leasing succeeds, because jobs can pile up while the database is
        // failing.
        self.has_backlog = true;
        let token = (random() | 1).cast_signed();
        let mut jobs: Vec<JobRow> = match self.options.max_per_owner {
            None => self.db.all(self.take(token, count, sql!(""))).await?,
            Some(max) => self.take_within_limit(token, count, max).await?,
        };
        self.has_backlog = jobs.len() == count || self.options.max_per_owner.is_some();
        self.reached = self.reached.max(jobs.iter().filter_map(|job| job.leased_turn).max());

        jobs.sort_by(|a, b| {
            (a.leased_turn.unwrap_or(0), &a.id).cmp(&(b.leased_turn.unwrap_or(0), &b.id))
        });
        Ok(jobs.into_iter().map(|job| self.attempt(job, token)).collect())
    }

    /// Assigns turns to the due jobs that have none yet, up to 100,000 jobs per call.
    async fn give_turns(&mut self) -> Result<(), DbError> {
        let queue = self.queue;
        if let Some(turn) = self.reached {
            let advance = sql!(
                "insert into job_queues(queue, turn) values (:queue, :turn)
                 on conflict(queue) do update set turn = greatest(job_queues.turn, :turn)",
                queue,
                turn
            );
            self.db.execute(advance).await?;
            self.reached = None;
        }

        // Limit the number of statements. If new jobs arrive faster than this loop assigns turns to
        // them, it would otherwise never end, and the workers could not lease any jobs.
        for _ in 0..50 {
            // Materialize `starts`, so that it is computed before the update begins. Otherwise,
            // each of its lookups would also scan the turns that the update has just written.
            let update = sql!(
                "with new as (
                     select id, owner, cost, due from jobs
                     where queue = :queue and dead = 0
                         and coalesce(turn, due) between 0 and now_ms()
                     order by coalesce(turn, due) limit :count for update skip locked
                 ), starts as materialized (
                     select id, owner, cost, due, greatest(
                         coalesce((select turn from job_queues where queue = :queue), :first),
                         coalesce((select max(turn) from jobs
                                   where queue = :queue and owner = new.owner
                                       and turn is not null), :first)
                     ) as start
                     from new
                 ), turns as (
                     select id,
                         start + cast(sum(cost) over (partition by owner order by due, id)
                             as bigint) as turn
                     from starts
                 )
                 update jobs set turn = least(turns.turn, -1) from turns where jobs.id = turns.id",
                queue,
                first = FIRST_TURN,
                count = TURNS_PER_STATEMENT
            );
            if self.db.execute(update).await? < TURNS_PER_STATEMENT {
                break;
            }
        }

        Ok(())
    }

    /// Leases up to `count` jobs without letting any owner have more than `max` running jobs. It
    /// leases them one at a time, because each job may bring its owner to that limit.
    async fn take_within_limit(
        &self,
        token: i64,
        count: usize,
        max: u32,
    ) -> Result<Vec<JobRow>, DbError> {
        let mut tx = self.db.begin().await?;
        tx.lock(&format!("jobs:{}", self.queue)).await?;

        let mut jobs = Vec::new();
        while jobs.len() < count {
            let below_limit = sql!(
                "and owner not in (
                      select owner from jobs where queue = :queue and lease <> 0 and due > now_ms()
                      group by owner having count(*) >= :max
                  )",
                queue = self.queue,
                max
            );
            let Some(job) = tx.optional(self.take(token, 1, below_limit)).await? else { break };
            jobs.push(job);
        }

        tx.commit().await?;
        Ok(jobs)
    }

    fn take(&self, token: i64, count: usize, condition: Sql) -> Sql {
        let mut update = sql!(
            "update jobs
             set lease = :token, due = now_ms() + :duration, scheduled = now_ms(),
                 attempts = attempts + 1,
                 leased_turn = turn, turn = null, key = null
             where id in array(
                 select id from jobs
                 where queue = :queue and dead = 0 and coalesce(turn, due) <= now_ms()",
            token,
            duration = millis(self.options.lease),
            queue = self.queue
        );

        update.push(condition);

        // During a database outage, the leases of healthy workers expire, too. For one lease period
        // after a failure, do not take over leased jobs, so that their workers have time to renew.
        if self.failed_at.is_some_and(|time| time.elapsed() < self.options.lease) {
            update.push(sql!("and lease = 0"));
        }

        update.push(sql!(
            "order by coalesce(turn, due) limit :count for update skip locked
             )
             returning id, payload, owner, attempts, leased_turn,
                 coalesce(expires <= now_ms(), false) as is_expired",
            count
        ));
        update
    }

    fn attempt(&self, job: JobRow, token: i64) -> Attempt {
        let number = u32::try_from(job.attempts).unwrap_or(u32::MAX);
        Attempt(Arc::new(Lease {
            id: job.id,
            token,
            number,
            is_last: number >= self.options.attempts,
            is_expired: job.is_expired,
            owner: job.owner,
            payload: job.payload,
            is_finishing: false.into(),
            is_finished: false.into(),
            error: None.into(),
        }))
    }
}

/// Extends the leases of `attempts`, and returns the job id and lease token of each lease that was
/// extended. Skips a job whose row is locked, for example because the job is being finished.
pub(super) async fn renew(
    db: &Db,
    attempts: &[Attempt],
    duration: Duration,
) -> Result<Vec<(String, i64)>, DbError> {
    let update = sql!(
        "with held(id, lease) as (values :rows)
         update jobs set due = now_ms() + :duration, scheduled = now_ms(), turn = null
         where id in array(
             select id from jobs where (id, lease) in (select id, lease from held)
             for update skip locked
         )
         returning id, lease",
        rows = db::rows(attempts.iter().map(|attempt| (attempt.id(), attempt.0.token))),
        duration = millis(duration)
    );
    db.all(update).await
}
