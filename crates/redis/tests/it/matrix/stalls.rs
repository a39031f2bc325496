//! Records when the test machine was stalled, so that the library is not blamed for the resulting
//! delays.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::server::Server;

const TICK: Duration = Duration::from_millis(10);

/// A timer tick or a ping that is delayed by more than this counts as a stall. That rarely happens
/// on a quiet machine.
const LATE: Duration = Duration::from_millis(4);

/// The total stall time above which a failed call is blamed on the machine. A shorter stall would
/// not use up the 50 ms timeout of a rate limit check.
const STALL: Duration = Duration::from_millis(25);

/// How long after its end a stall can still cause failures, because rate limit checks fail fast for
/// a moment after a timeout.
const AFTEREFFECT: Duration = Duration::from_millis(100);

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
                record_if_late(&periods, due);
            }
        });
        stalls
    }

    /// Starts pinging each running server, on a separate connection, to record its stalls. Call
    /// this after the fault has ended.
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
                    record_if_late(&periods, due);
                }
            });
        }
    }

    /// Returns how long the runtime and the servers were stalled between `start` and `end`.
    ///
    /// Server stalls count because a call can wait behind other calls for as long as a slow server
    /// keeps answering. The fault that the test injects does not count as a stall, since
    /// `watch_servers` is only called after the fault has ended.
    pub(super) fn between(&self, start: Instant, end: Instant) -> Duration {
        overlap(&self.runtime, start, end) + overlap(&self.servers, start, end)
    }

    /// Returns whether a stall may be the reason why a call has failed.
    pub(super) fn explain(&self, start: Instant, end: Instant) -> bool {
        [&self.runtime, &self.servers]
            .iter()
            .any(|it| overlap(it, start - AFTEREFFECT, end) > STALL)
    }
}

fn record_if_late(periods: &Periods, due: Instant) {
    if due.elapsed() > LATE {
        periods.lock().unwrap().push((due, Instant::now()));
    }
}

fn overlap(periods: &Periods, start: Instant, end: Instant) -> Duration {
    let periods = periods.lock().unwrap();
    // The periods are sorted by their end times, so a binary search finds the first relevant one.
    let first = periods.partition_point(|(_, to)| *to < start);
    let near = periods[first..].iter().take_while(|(from, _)| *from < end);
    near.map(|&(from, to)| to.min(end).saturating_duration_since(from.max(start))).sum()
}
