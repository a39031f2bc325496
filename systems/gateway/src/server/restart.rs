//! Zero-downtime restarts. The old process starts a new one, and hands over its listeners and its
//! state. As soon as the new process accepts connections, it stops the old one.
//!
//! The state is sent to the new process's standard input as [`Change`]s, one line of JSON for each.
//! First come the changes that rebuild the current state, and then an empty line. The old process
//! still accepts commands for a moment, so it keeps sending further changes until it exits.

use std::io::{self, BufRead};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use std::{env, mem, thread};

use command_fds::{CommandFdExt, FdMapping};
use common::Error;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getppid};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, ChildStdin};
use tokio::signal::unix::{Signal as Signals, SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::Gateway;
use crate::proxy::state::{Change, State};

/// The environment variable that gives a new process the id of the process that it replaces.
const REPLACED: &str = "GATEWAY_REPLACES";

/// The first file descriptor that systemd passes to a program.
const FIRST_LISTENER: i32 = 3;

/// The time in which the old process must send its state.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// Handles restarts: receives the state from the previous process, and hands it over to the next
/// one.
pub(crate) struct Restarts {
    signals: Signals,
    /// The lines of JSON in which the previous process sends its state.
    inherited: mpsc::Receiver<String>,
    /// The state of this process, and the task that sends it to its successor.
    handover: Option<(Arc<State>, JoinHandle<io::Result<()>>)>,
}

impl Restarts {
    /// Installs the handler for the restart signal. Until this call, the signal terminates the
    /// process.
    pub(crate) fn new() -> io::Result<Self> {
        let (sender, inherited) = mpsc::channel(64);
        if replaced_process().is_some() {
            // Read on a plain thread. With a blocking task, the runtime would wait for the read to
            // return when it shuts down.
            thread::spawn(move || {
                let mut lines = io::stdin().lock().lines().map_while(Result::ok);
                lines.try_for_each(|line| sender.blocking_send(line))
            });
        }

        Ok(Self { signals: signal(SignalKind::user_defined2())?, inherited, handover: None })
    }

    /// Returns the state of the process that this one replaces, if there is one.
    pub(crate) async fn inherited_state(&mut self) -> Result<Vec<Change>, Error> {
        let mut changes = Vec::new();
        let reading = async {
            while let Some(line) = self.inherited.recv().await.filter(|line| !line.is_empty()) {
                changes.extend(parse(&line));
            }
        };

        timeout(HANDOVER_TIMEOUT, reading).await.map_err(|_| "the old process sends no state")?;
        Ok(changes)
    }

    /// Stops the old process, if this process is replacing one. Then starts a successor on each
    /// `SIGUSR2`, until a successor stops this process.
    pub(crate) async fn run(&mut self, gateway: &Gateway) {
        // Apply the old process's remaining changes in a separate task. The future of `run` is
        // dropped when our own shutdown begins, but changes can still arrive after that.
        let mut inherited = mem::replace(&mut self.inherited, mpsc::channel(1).1);
        let state = Arc::clone(&gateway.state);
        tokio::spawn(async move {
            while let Some(line) = inherited.recv().await {
                if let Some(change) = parse(&line) {
                    state.take_over(change);
                }
            }
        });

        if let Some(process) = replaced_process() {
            // Ignore errors, which mean that the old process has just exited by itself.
            let _ = kill(process, Signal::SIGTERM);
        }

        while self.signals.recv().await.is_some() {
            let reason =
                self.run_successor(gateway).await.unwrap_or_else(|error| error.to_string());
            tracing::error!("the new process failed, so this one continues: {reason}");
        }
    }

    /// Sends the last state changes to the new process, if there is one. Call this after the
    /// console has closed, so that no more changes can come from there.
    pub(crate) async fn finish(self) {
        if let Some((state, sending)) = self.handover {
            state.end_handover();
            if let Ok(Ok(Ok(()))) = timeout(HANDOVER_TIMEOUT, sending).await {
                tracing::info!("this process has handed over its state");
            }
        }
    }

    /// Starts a new process, and waits for its exit status. This returns only if the new process
    /// fails, because otherwise that process stops ours first.
    async fn run_successor(&mut self, gateway: &Gateway) -> io::Result<String> {
        let mut process = start_again(&gateway.listeners)?;
        tracing::info!(id = process.id(), "started a new process");

        if let Some(pipe) = process.stdin.take() {
            let (current, later) = gateway.state.hand_over();
            let sending = tokio::spawn(send_state(current, later, pipe));
            self.handover = Some((Arc::clone(&gateway.state), sending));
        }
        Ok(process.wait().await?.to_string())
    }
}

async fn send_state(
    current: Vec<Change>,
    mut later: mpsc::Receiver<Change>,
    mut pipe: ChildStdin,
) -> io::Result<()> {
    let line = |change: &Change| serde_json::to_string(change).map(|json| json + "\n");

    let current = current.iter().map(line).collect::<Result<String, _>>()?;
    pipe.write_all((current + "\n").as_bytes()).await?;
    while let Some(change) = later.recv().await {
        pipe.write_all(line(&change)?.as_bytes()).await?;
    }
    Ok(())
}

/// Parses a line of JSON from the old process into a `Change`. Logs a warning and returns `None` if
/// this version of the program does not understand the line.
fn parse(line: &str) -> Option<Change> {
    let change = serde_json::from_str(line);
    change.inspect_err(|error| tracing::warn!("cannot take over a change: {error}")).ok()
}

fn start_again(listeners: &[TcpListener]) -> io::Result<Child> {
    let mut arguments = env::args_os();
    // Start the program by the name that we were started with. If an upgrade has replaced the
    // binary, `current_exe` would not lead to the new version.
    let mut command = Command::new(arguments.next().unwrap_or_default());
    command
        .args(arguments)
        .stdin(Stdio::piped())
        .env("LISTEN_FDS", listeners.len().to_string())
        .env(REPLACED, std::process::id().to_string());

    let mut mappings = Vec::new();
    for (listener, child_fd) in listeners.iter().zip(FIRST_LISTENER..) {
        mappings.push(FdMapping { parent_fd: listener.try_clone()?.into(), child_fd });
    }
    command.fd_mappings(mappings).map_err(io::Error::other)?;

    tokio::process::Command::from(command).spawn()
}

/// Returns the process that this one replaces, or `None` if there is none. If that process is no
/// longer our parent, it has already exited.
fn replaced_process() -> Option<Pid> {
    let replaced = Pid::from_raw(env::var(REPLACED).ok()?.parse().ok()?);
    (getppid() == replaced).then_some(replaced)
}
