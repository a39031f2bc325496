//! Non-blocking logging. A dedicated thread writes the log, so that the system still serves requests if
//! nobody reads the output.

use std::io::{IsTerminal, Write};
use std::sync::{OnceLock, mpsc};
use std::time::Duration;
use std::{env, thread};

use tracing_appender::non_blocking::{ErrorCounter, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::{fmt, prelude::*, registry};

/// The number of lines that can wait for the output. Further lines are counted and dropped.
const CAPACITY: usize = 10_000;

static DROPPED: OnceLock<ErrorCounter> = OnceLock::new();

/// Starts to write the log to an output. The environment variable `RUST_LOG` sets what is logged, for
/// example `info,hyper=debug`.
pub fn start_log(output: impl IsTerminal + Write + Send + 'static) -> Log {
    let default = Targets::new()
        .with_default(LevelFilter::INFO)
        // sqlx warns of each statement that takes a second, which is normal for bulk work. `RUST_LOG=info` shows them.
        .with_target("sqlx::query", LevelFilter::ERROR)
        // PostgreSQL notes that a table exists already.
        .with_target("sqlx::postgres::notice", LevelFilter::WARN);

    let levels = env::var("RUST_LOG").ok().and_then(|levels| levels.parse().ok());

    // Colors do not belong in files.
    let has_colors = output.is_terminal() && env::var_os("NO_COLOR").is_none();

    let (writer, guard) =
        NonBlockingBuilder::default().buffered_lines_limit(CAPACITY).finish(output);
    DROPPED.get_or_init(|| writer.error_counter());

    let lines = fmt::layer().with_target(false).with_ansi(has_colors).with_writer(writer);
    registry().with(lines).with(levels.unwrap_or(default)).init();
    Log(Some(guard))
}

/// Returns how many lines were dropped because the output was read too slowly.
pub(crate) fn dropped_lines() -> u64 {
    DROPPED.get().map_or(0, |counter| counter.dropped_lines() as u64)
}

/// The running log. Dropping it waits until all lines are written, for at most a second.
#[derive(Debug)]
#[must_use = "drop it when the program ends, or the last lines can be lost"]
pub struct Log(Option<WorkerGuard>);

impl Drop for Log {
    fn drop(&mut self) {
        // With a full queue, the guard prints to the standard output, which blocks forever if nobody reads that.
        let guard = self.0.take();
        let (done, flushed) = mpsc::channel();
        thread::spawn(move || {
            drop(guard);
            _ = done.send(());
        });
        _ = flushed.recv_timeout(Duration::from_secs(1));
    }
}
