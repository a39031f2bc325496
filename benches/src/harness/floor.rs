//! Floors, which are baselines that show roughly how fast a task could be. They are measured in the
//! same run as the implementations being compared (the contestants).

use core::hint::black_box;
use core::sync::atomic::{AtomicU64, Ordering};
use std::time::{Instant, SystemTime};

use parking_lot::Mutex;

use super::case::Contestant;

/// A basic operation that serves as the baseline for a task.
#[derive(Clone, Copy, Debug)]
pub enum Floor {
    /// Loads an `AtomicU64`.
    Load,
    /// Performs one `fetch_add`.
    FetchAdd,
    /// Updates an `AtomicU64` with a compare-exchange loop.
    Cas,
    /// Calls `Instant::now`.
    Instant,
    /// Calls `SystemTime::now`.
    SystemTime,
    /// Calls `Instant::now`, and updates an `AtomicU64` with a compare-exchange loop.
    InstantCas,
    /// Increments a counter under an uncontended `parking_lot` lock.
    Lock,
    /// Runs the contestant that this function creates. Use it for tasks that need more than one
    /// basic operation.
    Custom(fn() -> Contestant),
}

impl Floor {
    /// Creates a contestant that performs the operation.
    pub fn contestant(self) -> Contestant {
        let word = AtomicU64::new(1);
        let name = format!("{self:?}");
        match self {
            Self::Load => Contestant::each(name, move |_| word.load(Ordering::Relaxed) != 0),
            Self::FetchAdd => {
                Contestant::each(name, move |_| word.fetch_add(1, Ordering::Relaxed) != 0)
            }
            Self::Cas => Contestant::each(name, move |_| replace(&word, |old| old + 1)),
            Self::Instant => reading(name, Instant::now),
            Self::SystemTime => reading(name, SystemTime::now),
            Self::InstantCas => {
                let origin = Instant::now();
                Contestant::each(name, move |_| {
                    let now = origin.elapsed().as_nanos() as u64;
                    replace(&word, |old| old.max(now))
                })
            }
            Self::Custom(build) => build(),
            Self::Lock => {
                let word = Mutex::new(1_u64);
                Contestant::each(name, move |_| {
                    let mut word = word.lock();
                    *word += 1;
                    *word != 0
                })
            }
        }
    }
}

/// Creates a contestant that reads a clock.
pub fn reading<T>(
    name: impl Into<String>,
    now: impl Fn() -> T + Send + Sync + 'static,
) -> Contestant {
    Contestant::each(name, move |_| {
        black_box(now());
        true
    })
}

fn replace(word: &AtomicU64, next: impl Fn(u64) -> u64) -> bool {
    let mut old = word.load(Ordering::Relaxed);
    while let Err(seen) =
        word.compare_exchange_weak(old, next(old), Ordering::Relaxed, Ordering::Relaxed)
    {
        old = seen;
    }
    true
}
