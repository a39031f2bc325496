//! The times at which the machine of the test was too busy, so that the library is not blamed for
//! them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::server::Server;

const TICK: Duration = Duration::from_millis(10);

/// A quiet machine is rarely this late.
const LATE: Duration = Duration::from_millis(4);

/// Stalls that are shorter in total cannot use up the 50 ms of a check.
const STALL: Duration = Duration::from_millis(25);

/// Checks fail fast for a moment after they have timed out.
const ECHO: Duration = Duration::from_millis(100);

type Periods = Arc<Mutex<Vec<(Instant, Instant)>>>;

pub(super) struct Stalls {
    runtime: Periods,
    servers: Periods,
}

impl Stalls {
    pub(super) fn watch_runtime() -> Self {
        let stalls = Self { runtime: Periods::default(), servers: Periods::default() };
        let periods = Arc::clone(&stalls.runtime);
        tokio::spawn(async move {
            loop {
                let due = Instant::now() + TICK;
                sleep(TICK).await;
                note(&periods, due);
            }
        });
        stalls
    }

    /// Pings the servers that are alive, each through a connection of its own. Call it after the
    /// fault.
    pub(super) fn watch_servers(&self, servers: &[Server]) {
        for server in servers {
            let client = redis::Client::open(server.url()).unwrap();
            let periods = Arc::clone(&self.servers);
            std::thread::spawn(move || -> redis::RedisResult<()> {
                let mut connection = client.get_connection()?;
                loop {
                    let due = Instant::now() + TICK;
                    std::thread::sleep(TICK);
                    redis::cmd("PING").exec(&mut connection)?;
                    note(&periods, due);
                }
            });
        }
    }

    /// Returns how long the runtime and the servers were stalled between two times. A call may wait
    /// behind others while a slow server keeps answering. A server that the fault itself stops is
    /// not watched yet.
    pub(super) fn between(&self, start: Instant, end: Instant) -> Duration {
        overlap(&self.runtime, start, end) + overlap(&self.servers, start, end)
    }

    /// Returns whether a stall may be the reason why a call has failed.
    pub(super) fn explain(&self, start: Instant, end: Instant) -> bool {
        [&self.runtime, &self.servers].iter().any(|it| overlap(it, start - ECHO, end) > STALL)
    }
}

fn note(periods: &Periods, due: Instant) {
    if due.elapsed() > LATE {
        periods.lock().unwrap().push((due, Instant::now()));
    }
}

fn overlap(periods: &Periods, start: Instant, end: Instant) -> Duration {
    let periods = periods.lock().unwrap();
    // The periods are in the order of their ends.
    let first = periods.partition_point(|(_, to)| *to < start);
    let near = periods[first..].iter().take_while(|(from, _)| *from < end);
    near.map(|&(from, to)| to.min(end).saturating_duration_since(from.max(start))).sum()
}
