//! The options of a queue.

use std::time::Duration;

use voussoir::breaker::Backoff;

/// The options of a queue's workers, such as `QueueOptions { workers: 1, ..QueueOptions::default() }`.
#[derive(Clone, Debug)]
pub struct QueueOptions {
    /// Another queue than [`Job::QUEUE`](super::Job::QUEUE): see [`NewJob::queue`](super::NewJob::queue).
    pub queue: Option<&'static str>,
    /// The number of handlers that this process runs concurrently. The default is 8.
    pub workers: usize,
    /// The number of jobs of one owner that may run concurrently on all nodes. By default, an owner may use all workers
    /// that nobody else needs. Set it if jobs are long, because a running job is never preempted. Leasing then takes a
    /// transaction, and a statement for each job.
    pub max_per_owner: Option<u32>,
    /// The time that an attempt may take. The default is 30 seconds.
    pub timeout: Duration,
    /// The time after a crash until another worker takes over. A running attempt renews its lease. The default is 15
    /// seconds.
    pub lease: Duration,
    /// The delays after failed attempts. The default is 1, 5, 30, and then 300 seconds.
    pub backoff: Backoff,
    /// The number of attempts before a job is dead. The default is 5.
    pub attempts: u32,
    /// The time that running attempts get after the shutdown has begun. Then they are canceled, and their jobs wait for
    /// the next worker without losing an attempt. The default is 8 seconds, because the whole shutdown has 10.
    pub stop_timeout: Duration,
}

impl Default for QueueOptions {
    fn default() -> Self {
        // The first retry covers a hiccup, and the last one a restart of a dependency.
        let pauses = [1, 5, 30, 300].map(Duration::from_secs);
        Self {
            queue: None,
            workers: 8,
            max_per_owner: None,
            timeout: Duration::from_secs(30),
            lease: Duration::from_secs(15),
            backoff: Backoff::steps(pauses).expect("there are steps"),
            attempts: 5,
            stop_timeout: Duration::from_secs(8),
        }
    }
}
