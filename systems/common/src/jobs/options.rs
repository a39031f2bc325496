//! The options of a queue.

use std::time::Duration;

use voussoir::breaker::Backoff;

/// The options of a queue's workers.
///
/// For example: `QueueOptions { workers: 1, ..QueueOptions::default() }`.
#[derive(Clone, Debug)]
pub struct QueueOptions {
    /// The queue to take jobs from, if it is not [`Job::QUEUE`](super::Job::QUEUE). See
    /// [`NewJob::queue`](super::NewJob::queue).
    pub queue: Option<&'static str>,
    /// The number of handlers that this process runs concurrently. The default is 8.
    pub workers: usize,
    /// The maximum number of one owner's jobs that can run concurrently across all nodes. By
    /// default, an owner can use all workers that nobody else needs. Set this if jobs take long,
    /// because a running job is never preempted. With this limit, taking jobs from the queue is
    /// more expensive, because that then needs a transaction with one statement for each job.
    pub max_per_owner: Option<u32>,
    /// The timeout for one attempt. The default is 30 seconds.
    pub timeout: Duration,
    /// The duration of a lease, which is how long a crashed worker's jobs wait before another
    /// worker takes them over. A running attempt keeps renewing its lease. The default is 15
    /// seconds.
    pub lease: Duration,
    /// The delays after failed attempts. The default is 1, 5, 30, and then 300 seconds.
    pub backoff: Backoff,
    /// The number of attempts after which a failing job is given up and marked as dead. The default
    /// is 5.
    pub attempts: u32,
    /// How long running attempts can continue after the shutdown has begun. They are then canceled,
    /// and their jobs go back to the queue without using up an attempt. The default is 8 seconds,
    /// to fit into the 10 seconds that the whole shutdown can take.
    pub stop_timeout: Duration,
}

impl Default for QueueOptions {
    fn default() -> Self {
        // The short first delay gets past a brief glitch, and the long last one outlasts the
        // restart of a dependency.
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
