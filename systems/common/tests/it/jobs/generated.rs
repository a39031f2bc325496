//! Property tests for the job queue, with randomly generated jobs and faults.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use common::Shutdown;
use common::client::Client;
use common::db::{Db, sql};
use common::jobs::{self, Attempt, Dead, Job, JobError, Jobs, NewJob, QueueOptions};
use fastrand::Rng;
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use testing::{Data, eventually};
use tokio::time::sleep;
use voussoir::breaker::Backoff;

use super::{Node, Number, PATIENCE, Undo, enqueue, open, pending};

/// Runs `play` with several seeds. Four run concurrently, because most of the time is spent
/// waiting.
async fn for_seeds(play: impl AsyncFn(u64)) {
    for round in 0..if testing::is_long() { 10 } else { 1 } {
        join_all((0..4).map(|seed| play(4 * round + seed))).await;
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Script {
    Succeed,
    /// Simulates an effect outside the database, such as sending an SMS. The handler does not
    /// finish the job itself, so the worker deletes it.
    Send,
    FailOnce,
    PanicOnce,
    PostponeOnce,
    RollBackOnce,
    FailForGood,
    Expire,
    NeverCommitted,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Scripted(u32, Script);

impl Job for Scripted {
    const QUEUE: &str = "scripted";

    fn on_give_up(self, error: &str) -> Option<NewJob> {
        Some(NewJob::new(&Undo(self.0, error.to_owned())))
    }
}

struct World {
    db: Db,
    /// How often the handler has seen each job.
    calls: Mutex<HashMap<u32, u32>>,
}

impl World {
    fn start_node(self: &Arc<Self>, random: &mut Rng, lease: Duration) -> Shutdown {
        let options = QueueOptions {
            workers: random.usize(1..6),
            max_per_owner: (random.u8(..4) == 0).then_some(8),
            lease,
            attempts: 100,
            backoff: Backoff::from(Duration::from_millis(1)),
            ..QueueOptions::default()
        };
        let shutdown = Shutdown::default();
        let world = Arc::clone(self);
        Jobs::start(&self.db, &shutdown)
            .spawn_batches(options, random.usize(1..8), move |batch| Arc::clone(&world).run(batch));
        shutdown
    }

    async fn run(self: Arc<Self>, batch: Vec<(Scripted, Attempt)>) -> Result<(), JobError> {
        let is_new = |id| !self.calls.lock().contains_key(&id);
        let count = |id| *self.calls.lock().entry(id).or_default() += 1;

        // Inject panics and rollbacks first, before any job has had an effect, because they fail
        // the whole batch.
        for (Scripted(id, script), attempt) in &batch {
            if matches!(script, Script::PanicOnce | Script::RollBackOnce) && is_new(*id) {
                count(*id);
                if *script == Script::PanicOnce {
                    std::panic::resume_unwind(Box::new("without a message in the output"));
                }
                attempt.finish(&mut self.db.begin().await?).await?;
                return Err("rolled back".into());
            }
        }

        let mut ids = Vec::new();
        let mut attempts = Vec::new();
        for (Scripted(id, script), attempt) in batch {
            match script {
                Script::Send => {}
                Script::FailOnce if is_new(id) => attempt.fail("not yet"),
                Script::PostponeOnce if is_new(id) => {
                    attempt.fail(JobError::postpone(Duration::ZERO));
                }
                Script::FailForGood => attempt.fail(JobError::permanent("never")),
                _ => {
                    ids.push((id,));
                    attempts.push(attempt);
                }
            }
            count(id);
        }
        sleep(Duration::from_millis(20)).await;

        let mut tx = self.db.begin().await?;
        jobs::finish_all(&mut tx, &attempts).await?;
        tx.execute(sql!("insert into effects(id) values :rows", rows = common::db::rows(ids)))
            .await?;
        Ok(tx.commit().await?)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_job_is_lost_and_no_database_effect_happens_twice() {
    use Script::*;

    for_seeds(async |seed| {
        let mut random = Rng::with_seed(seed);
        let has_crashes = seed % 2 == 1;
        // Without crashes, no job should ever have to wait for a lease to expire. Use a very long
        // lease in that case, so that the test fails if one does.
        let lease = Duration::from_secs(if has_crashes { 1 } else { 3600 });

        let data = Data::new();
        let db = open(&data).await;
        db.execute(sql!("create table effects(id bigint not null)")).await.unwrap();
        let world = Arc::new(World { db: db.clone(), calls: Mutex::default() });
        let mut nodes = [(); 2].map(|()| world.start_node(&mut random, lease));

        let mut scripts = Vec::new();
        for _ in 0..15 {
            let is_committed = random.u8(..8) > 0;
            let mut tx = db.begin().await.unwrap();
            for _ in 0..random.u8(1..16) {
                let all = [
                    Succeed,
                    Send,
                    Send,
                    Send,
                    FailOnce,
                    PanicOnce,
                    PostponeOnce,
                    RollBackOnce,
                    FailForGood,
                    Expire,
                ];
                let script =
                    if is_committed { random.choice(all).unwrap() } else { NeverCommitted };
                let job = NewJob::new(&Scripted(scripts.len() as u32, script))
                    .owner(Client::network(random.u8(..4)))
                    .cost(random.u32(..100))
                    .ttl(if script == Expire { Duration::ZERO } else { Duration::MAX });
                jobs::enqueue(&mut tx, job).await.unwrap();
                scripts.push(script);
            }

            if is_committed {
                tx.commit().await.unwrap();
            } else {
                drop(tx);
            }

            sleep(Duration::from_millis(random.u64(..30))).await;
            let node = &mut nodes[random.usize(..2)];
            if has_crashes && random.bool() {
                node.canceled.cancel();
            }
            assert!(node.run(PATIENCE).await, "seed {seed}");
            *node = world.start_node(&mut random, lease);
        }

        let left = || sql!("select count(*) from jobs where queue = 'scripted' and dead = 0");
        let is_idle = async || db.one::<i64>(left()).await.unwrap() == 0;
        eventually(&format!("all jobs of seed {seed} end"), is_idle).await;

        let effects: Vec<u32> = db.all(sql!("select id from effects")).await.unwrap();
        let undone: Vec<String> =
            db.all(sql!("select payload from jobs where queue = 'undo'")).await.unwrap();
        let dead = Jobs::start(&db, &nodes[0]).dead_letters(Dead::All, None).await.unwrap();
        let calls = world.calls.lock().clone();

        for (id, script) in (0..).zip(scripts) {
            let is_this = |payload: &String| payload.starts_with(&format!("[{id},"));
            let seen = (
                effects.iter().filter(|effect| **effect == id).count(),
                undone.iter().filter(|payload| is_this(payload)).count(),
                dead.iter().filter(|letter| is_this(&letter.payload)).count(),
            );
            let calls = calls.get(&id).copied().unwrap_or(0);

            let (expected, expected_calls) = match script {
                Send => ((0, 0, 0), 1..=if has_crashes { u32::MAX } else { 1 }),
                FailForGood => ((0, 1, 1), 1..=if has_crashes { u32::MAX } else { 1 }),
                Expire => ((0, 1, 0), 0..=0),
                NeverCommitted => ((0, 0, 0), 0..=0),
                _ => ((1, 0, 0), 1..=u32::MAX),
            };
            assert_eq!(seen, expected, "seed {seed}, job {id}: {script:?}");
            assert!(
                expected_calls.contains(&calls),
                "seed {seed}, job {id}: {script:?}, {calls} calls"
            );
        }
        for node in nodes {
            node.run(PATIENCE).await;
        }
    })
    .await;
}

/// Checks the fairness bound of self-clocked fair queueing. Take any period in which two owners
/// both have waiting jobs, and add up the costs of the jobs that run for each. The two totals may
/// differ by at most the cost of one owner's largest job plus the cost of the other's.
#[tokio::test(flavor = "multi_thread")]
async fn job_owners_get_fair_shares_of_the_workers_whenever_they_arrive() {
    const OWNERS: usize = 4;

    for_seeds(async |seed| {
        let mut random = Rng::with_seed(seed);
        let data = Data::new();
        let db = open(&data).await;

        let largest = [(); OWNERS].map(|()| random.choice([2, 10, 30]).unwrap());

        let arrival = [0, 0, random.usize(1..20), random.usize(20..40)];
        let mut all: Vec<(usize, u32)> = Vec::new();
        let mut arrive = async |step| {
            for owner in (0..OWNERS).filter(|owner| arrival[*owner] == step) {
                let first = all.len();
                all.extend(
                    (0..random.usize(15..40)).map(|_| (owner, random.u32(1..=largest[owner]))),
                );
                let job = |index: usize| {
                    NewJob::new(&Number(index as u32))
                        .owner(Client::network(owner))
                        .cost(all[index].1)
                };
                enqueue(&db, (first..all.len()).map(job)).await;
                // The scheduler gives new jobs their positions in the fair order when it leases
                // jobs, but at most every 100 ms. Wait 110 ms, so that it does this the next time.
                sleep(Duration::from_millis(110)).await;
            }
            all.clone()
        };

        let mut known = arrive(0).await;
        let mut node =
            Node::<Number>::start(&db, QueueOptions { workers: 1, ..QueueOptions::default() });
        let mut served = Vec::new();
        while served.len() < known.len() {
            let call = node.next().await;
            served.push(known[call.job.0 as usize]);
            known = arrive(served.len()).await;
            call.result.send(Ok(())).unwrap();
        }
        eventually("the last job is deleted", async || pending(&db).await == 0).await;

        let last = |owner| served.iter().rposition(|(it, _)| *it == owner).unwrap_or(0);
        for (a, b) in (0..OWNERS).flat_map(|a| (0..a).map(move |b| (a, b))) {
            let both_wait = served.get(arrival[a].max(arrival[b])..=last(a).min(last(b)));
            let mut lead = 0;
            let mut leads = vec![0];
            for &(owner, cost) in both_wait.unwrap_or_default() {
                lead += i64::from(cost) * (i64::from(owner == a) - i64::from(owner == b));
                leads.push(lead);
            }

            let spread = leads.iter().max().unwrap() - leads.iter().min().unwrap();
            let bound = i64::from(largest[a] + largest[b]);
            assert!(
                spread <= bound,
                "seed {seed}: owners {a} and {b} differ by {spread}: {served:?}"
            );
        }
        node.shutdown.run(PATIENCE).await;
    })
    .await;
}
