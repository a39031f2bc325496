//! Decides which thread runs next.

use std::env;
use std::ops::Range;

use shuttle::rand::{RngCore, thread_rng};
use shuttle::scheduler::{Schedule, Scheduler, Task, TaskId};
use shuttle::{Config, FailurePersistence, Runner};
use test_support::size;
use voussoir_core::internal::Random;

/// Calls `run` many times, each time with a different seed and a different interleaving of its
/// threads.
pub(crate) fn explore(run: impl Fn(u64) + Send + Sync + 'static) {
    let runs = size(4_000, 100_000);
    // Map each value of `VOUSSOIR_SEED` to its own range of seeds, so that changing the variable
    // tries new interleavings.
    let first = seed() % (u64::MAX / runs) * runs;
    let seeds = first..first + runs;

    let mut config = Config::new();
    config.failure_persistence = FailurePersistence::None;
    config.stack_size = 1 << 20;
    Runner::new(Priorities::new(seeds), config).run(move || run(thread_rng().next_u64()));
}

/// Returns `VOUSSOIR_SEED`, or else 0.
pub(crate) fn seed() -> u64 {
    env::var("VOUSSOIR_SEED").map_or(0, |seed| seed.parse().expect("a number as seed"))
}

/// A scheduler that runs the thread with the highest priority for a random time, and then gives it
/// the lowest priority. That lets one thread stand still in the middle of a call while the others
/// finish.
///
/// Shuttle's `PctScheduler` uses the same idea, but changes priorities only a few times, so it
/// would get stuck in a loop that waits for another thread.
struct Priorities {
    seeds: Range<u64>,
    random: Random,
    by_thread: [i64; 8],
    /// How many more scheduling points the running thread gets before it loses its priority.
    time_slice: u32,
}

impl Priorities {
    fn new(seeds: Range<u64>) -> Self {
        Self { seeds, random: Random::seeded(0), by_thread: [0; 8], time_slice: 0 }
    }

    fn start_time_slice(&mut self) {
        let longest = 4 << self.random.below(7);
        self.time_slice = self.random.below(longest);
    }
}

impl Scheduler for Priorities {
    fn new_execution(&mut self) -> Option<Schedule> {
        let seed = self.seeds.next()?;
        self.random = Random::seeded(seed);
        self.by_thread.fill_with(|| self.random.below(1_000).into());
        self.start_time_slice();
        Some(Schedule::new(seed))
    }

    fn next_task(&mut self, tasks: &[&Task], current: Option<TaskId>, _: bool) -> Option<TaskId> {
        // Always run the main thread first, so that it has spawned all other threads before any of
        // them runs.
        let ids = || tasks.iter().map(|task| task.id());
        if let Some(main) = ids().find(|&id| usize::from(id) == 0) {
            return Some(main);
        }

        if self.time_slice == 0 {
            self.by_thread[usize::from(current?)] = self.by_thread.iter().min()? - 1;
            self.start_time_slice();
        } else {
            self.time_slice -= 1;
        }
        ids().max_by_key(|&id| self.by_thread[usize::from(id)])
    }

    fn next_u64(&mut self) -> u64 {
        self.random.next_u64()
    }
}
