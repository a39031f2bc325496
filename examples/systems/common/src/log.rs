//! Non-blocking logging. A dedicated thread writes the log, so that the system still serves requests if
//! nobody reads the output.

use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, Instant};
use std::{env, thread};

use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::{fmt, prelude::*, registry};

/// The number of lines that can wait for the output. Further lines are counted and dropped.
const CAPACITY: usize = 10_000;

/// Starts to write the log to an output. The environment variable `RUST_LOG` sets what is logged, for
/// example `info,hyper=debug`.
pub fn start_log(mut output: impl IsTerminal + Write + Send + 'static) -> Log {
    // PostgreSQL notes that each table exists already.
    let default = Targets::new()
        .with_default(LevelFilter::INFO)
        .with_target("sqlx::postgres::notice", LevelFilter::WARN);

    let levels = env::var("RUST_LOG").ok().and_then(|levels| levels.parse().ok());

    // Colors do not belong in files.
    let has_colors = output.is_terminal() && env::var_os("NO_COLOR").is_none();

    let (sender, receiver) = sync_channel(CAPACITY);
    let queue = Arc::new(Queue { sender, waiting: 0.into(), dropped: 0.into() });
    let lines = fmt::layer().with_target(false).with_ansi(has_colors);
    registry().with(lines.with_writer(Arc::clone(&queue))).with(levels.unwrap_or(default)).init();

    let log = Log(Arc::clone(&queue));
    thread::spawn(move || {
        for line in receiver {
            // There is no other place to report a failure.
            let _ = output.write_all(&line);
            if let dropped @ 1.. = queue.dropped.swap(0, Relaxed) {
                let _ = writeln!(output, "dropped {dropped} lines: the log is read too slowly");
            }
            queue.waiting.fetch_sub(1, Relaxed);
        }
    });
    log
}

/// The running log. Dropping it waits until all lines are written, for at most a second.
#[derive(Debug)]
#[must_use = "drop it when the program ends, or the last lines can be lost"]
pub struct Log(Arc<Queue>);

impl Drop for Log {
    fn drop(&mut self) {
        let start = Instant::now();
        while self.0.waiting.load(Relaxed) > 0 && start.elapsed() < Duration::from_secs(1) {
            thread::sleep(Duration::from_millis(1));
        }
    }
}

#[derive(Debug)]
struct Queue {
    sender: SyncSender<Vec<u8>>,
    waiting: AtomicUsize,
    dropped: AtomicUsize,
}

impl Write for &Queue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.waiting.fetch_add(1, Relaxed);
        if self.sender.try_send(line.to_vec()).is_err() {
            self.waiting.fetch_sub(1, Relaxed);
            self.dropped.fetch_add(1, Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
