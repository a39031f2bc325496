//! The options of a queue.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use voussoir::breaker::Backoff;

/// The options of a queue, such as `Work { workers: 1, ..Work::default() }`.
#[derive(Clone, Debug)]
pub struct Work {
    /// The number of jobs that this process runs at once. The default is 8.
    pub workers: usize,
    /// The time that an attempt may take. The default is 30 seconds.
    pub timeout: Duration,
    /// The time after a crash until another worker takes over. A running attempt renews its lease. The
    /// default is 15 seconds.
    pub lease: Duration,
    /// The pauses after failed attempts. The default is 1, 5, 30, and then 300 seconds.
    pub backoff: Backoff,
    /// The number of attempts before a job is dead. The default is 5.
    pub attempts: u32,
    /// A queue that gets a job with the payload [`Failed`] for each job that dies. Use it to undo work:
    /// it also hears of a last attempt that crashed or took too long.
    pub when_dead: Option<&'static str>,
}

impl Default for Work {
    fn default() -> Self {
        let pauses = [1, 5, 30, 300].map(Duration::from_secs);
        Self {
            workers: 8,
            timeout: Duration::from_secs(30),
            lease: Duration::from_secs(15),
            backoff: Backoff::steps(pauses).expect("there are steps"),
            attempts: 5,
            when_dead: None,
        }
    }
}

/// The payload of the queue [`Work::when_dead`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failed<T> {
    /// The payload of the dead job.
    pub payload: T,
    /// The error of its last attempt.
    pub error: String,
}
