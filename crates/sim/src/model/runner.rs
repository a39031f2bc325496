//! Plays a scenario with one client in simulated time.

use std::cell::{Cell, RefCell};
use std::panic::resume_unwind;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::{JoinError, JoinHandle, LocalSet, spawn_local};
use tokio::time::{sleep, timeout};
use voussoir_core::Clock;
use voussoir_core::internal::Random;

use crate::model::arrivals::{self, Arrival};
use crate::model::call::{Call, CallKind};
use crate::model::cluster::Cluster;
use crate::model::run::{CallResult, Record, Run};
use crate::model::world::World;
use crate::random::{self, Draw};
use crate::scenario::Scenario;
use crate::scenario::fault::FaultKind;
use crate::time::{TICK, nearest_tick};

/// How long a run waits for unfinished calls after the last call has started. It waits for
/// `PATIENT_TIMEOUTS` times the timeout instead if that is longer.
const LAST_WAIT: Duration = Duration::from_mins(10);
const PATIENT_TIMEOUTS: u32 = 60;

/// A type-erased client, so that the simulator is not compiled again for each client type.
pub(crate) type Client = Box<dyn Fn(Call) -> Pin<Box<dyn Future<Output = bool>>>>;
pub(crate) type NewClient<'a> = &'a (dyn Fn(Cluster) -> Client + Sync);

pub(crate) fn boxed(client: impl AsyncFn(Call) -> bool + 'static) -> Client {
    let client = Rc::new(client);
    Box::new(move |call| {
        let client = Rc::clone(&client);
        Box::pin(async move { client(call).await })
    })
}

/// Plays a valid scenario.
///
/// Each run gets a new thread, because the caller may already be inside a tokio runtime, and
/// runtimes cannot be nested. This also keeps thread-local state from leaking between runs.
pub(crate) fn play(scenario: &Scenario, new_client: NewClient<'_>) -> Run {
    let play_here = || {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime =
            runtime.expect("a runtime without I/O and without threads needs no resources");

        // Stay inside the runtime until `tasks` is dropped. That runs the client's destructors,
        // which must see simulated time rather than real time.
        let _context = runtime.enter();
        let tasks = LocalSet::new();
        tasks.block_on(&runtime, drive(scenario, new_client))
    };
    thread::scope(|scope| scope.spawn(play_here).join())
        .unwrap_or_else(|panic| resume_unwind(panic))
}

async fn drive(scenario: &Scenario, new_client: NewClient<'_>) -> Run {
    Random::seed_thread(scenario.seed);
    wait_for_common_start().await;

    let mut arrivals = arrivals::draw(scenario);
    let world = World::new(scenario, arrivals.len());
    let cluster = Cluster::new(Arc::clone(&world));
    schedule_resets(&world);
    let discovery = schedule_changes(&world, &cluster);

    if !scenario.client_start.is_zero() {
        arrivals.retain(|arrival| arrival.at >= scenario.client_start);
        // `wait_until` rounds to the nearest tick. Add half a tick to round up, so that a fault
        // with the same start time is already active when the client starts.
        world.wait_until(scenario.client_start + TICK / 2).await;
    }

    let callers = Rc::new(Callers {
        clients: (0..scenario.processes).map(|_| new_client(cluster.clone())).collect(),
        answers: RefCell::new(vec![None; arrivals.len()]),
        waiting: Cell::new(0),
        pool: scenario.worker_pool.map(Semaphore::new),
        starts: arrivals.iter().map(|arrival| Cell::new(arrival.at)).collect(),
        last_start: Cell::default(),
        world,
        arrivals,
    });

    // Send the calls from a task, because the `LocalSet` polls this main future less often than it
    // polls the calls' tasks.
    join(spawn_local(Rc::clone(&callers).send_all())).await;
    callers.wait_for_answers().await;
    let run = Run { records: callers.records(), chooses_servers: cluster.has_listed_servers() };

    for task in discovery {
        join(task).await;
    }
    cluster.close();
    run
}

/// Waits for the next whole month, so that all runs start at the same time, even if the process has
/// been running for days. That time affects the client's sliding windows, and some random choices
/// of a balancer.
async fn wait_for_common_start() {
    const MONTH: u64 = 30 * 24 * 60 * 60_000;
    let now = Clock::system().now().as_nanos() / 1_000_000;
    sleep(Duration::from_millis(MONTH - now % MONTH)).await;
}

fn schedule_resets(world: &Arc<World>) {
    let faults = world.scenario.faults.iter();
    for fault in faults.filter(|fault| matches!(fault.kind, FaultKind::Down | FaultKind::Reset)) {
        let fault = fault.clone();
        let world = Arc::clone(world);
        spawn_local(async move {
            world.wait_until(fault.time.start).await;
            for id in (0..world.machines.len()).filter(|&id| fault.hits(id)) {
                world.machines[id].reset.notify_waiters();
            }
        });
    }
}

/// Starts the tasks that change and announce the servers. Both finish by the end of the scenario.
fn schedule_changes(world: &Arc<World>, cluster: &Cluster) -> [JoinHandle<()>; 2] {
    let change = async |world: Arc<World>, cluster: Cluster| {
        for change in &world.scenario.changes {
            world.wait_until(change.at).await;
            cluster.apply(change);
        }
    };

    let announce = async |world: Arc<World>, cluster: Cluster| {
        let Some(interval) = world.scenario.announce_every else { return };
        let end = world.scenario.end();
        while world.now() + interval < end {
            sleep(interval).await;
            cluster.announce_all();
        }
    };

    [
        spawn_local(change(Arc::clone(world), cluster.clone())),
        spawn_local(announce(Arc::clone(world), cluster.clone())),
    ]
}

/// Waits for a task, and propagates its panic, such as one from a client's `Cluster::watch`
/// callback.
async fn join(task: JoinHandle<()>) {
    if let Err(Ok(panic)) = task.await.map_err(JoinError::try_into_panic) {
        resume_unwind(panic);
    }
}

struct Callers {
    world: Arc<World>,
    /// One for each process.
    clients: Vec<Client>,
    arrivals: Vec<Arrival>,
    /// For each arrival: whether the client has claimed a success, and when.
    answers: RefCell<Vec<Option<(bool, Duration)>>>,
    waiting: Cell<usize>,
    pool: Option<Semaphore>,
    /// For each arrival: when the call started, after any wait for a worker of the `pool`.
    starts: Vec<Cell<Duration>>,
    last_start: Cell<Duration>,
}

impl Callers {
    async fn send_all(self: Rc<Self>) {
        for (index, arrival) in self.arrivals.iter().enumerate() {
            self.world.wait_until(arrival.at).await;
            self.waiting.set(self.waiting.get() + 1);
            spawn_local(Rc::clone(&self).send(index));
        }
    }

    async fn send(self: Rc<Self>, index: usize) {
        let scenario = &self.world.scenario;
        let call = self.arrivals[index].call;
        let patience = match call.kind {
            CallKind::Impatient => Some(scenario.timeout / 10),
            kind => scenario.patience.filter(|_| kind.is_good()),
        };

        let _worker = self.take_worker(index).await;
        let process = random::stream(call.id as u64).index(self.clients.len());
        let result = self.clients[process](call);
        let claims_success = match patience {
            Some(patience) => timeout(nearest_tick(patience), result).await == Ok(true),
            None => result.await,
        };

        self.answers.borrow_mut()[index] = Some((claims_success, self.world.now()));
        self.waiting.set(self.waiting.get() - 1);
    }

    async fn take_worker(&self, index: usize) -> Option<SemaphorePermit<'_>> {
        let pool = self.pool.as_ref().filter(|_| self.arrivals[index].call.kind.is_good())?;
        let worker = pool.acquire().await.ok();

        let now = self.world.now();
        self.starts[index].set(now);
        self.last_start.set(now);
        worker
    }

    async fn wait_for_answers(&self) {
        let longest = LAST_WAIT.max(PATIENT_TIMEOUTS * self.world.scenario.timeout);
        self.last_start.set(self.world.now());
        while self.waiting.get() > 0 && self.world.now() < self.last_start.get() + longest {
            sleep(Duration::from_secs(1)).await;
        }
    }

    fn records(&self) -> Vec<Record> {
        let now = self.world.now();
        let answers = self.answers.borrow();
        let has_cache = self.world.scenario.cache;
        let deadline = self.world.scenario.longest_success();

        let records = self.arrivals.iter().enumerate().map(|(index, &Arrival { call, .. })| {
            let at = self.starts[index].get();
            let answer = answers[index];
            let attempts = *self.world.ledger[call.id].lock();
            let latency = answer.map_or(now, |(_, at)| at).saturating_sub(at);
            let result = match answer {
                Some((true, _)) if !attempts.has_succeeded && !has_cache => {
                    CallResult::UnfoundedSuccess
                }
                Some((true, _)) if call.kind.is_good() && nearest_tick(latency) > deadline => {
                    CallResult::LateSuccess
                }
                Some((true, _)) => CallResult::Success,
                Some((false, _)) => CallResult::Failure,
                None => CallResult::Missing,
            };
            Record { call, at, result, latency, attempts }
        });
        records.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the second at which a run starts if the process has been running for `uptime`.
    fn start_after(uptime: Duration) -> u64 {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(async {
            sleep(uptime).await;
            wait_for_common_start().await;
            Clock::system().now().as_nanos() / 1_000_000_000
        })
    }

    #[test]
    fn a_late_run_starts_at_the_same_time_as_the_first() {
        let first = start_after(Duration::ZERO);
        for minutes in [1, 61, 7 * 24 * 60] {
            assert_eq!(start_after(Duration::from_mins(minutes)), first, "{minutes} minutes");
        }
    }
}
