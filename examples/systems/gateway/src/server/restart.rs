//! Restarts without a gap. The process starts its program again and hands over its listeners. As soon as
//! the new process accepts connections, it stops the old one.

use std::env;
use std::io;
use std::net::TcpListener;
use std::process::Command;

use command_fds::{CommandFdExt, FdMapping};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getppid};
use tokio::process::Child;
use tokio::signal::unix::{Signal as Signals, SignalKind, signal};

/// The variable with the id of the process that the new one replaces.
const REPLACED: &str = "GATEWAY_REPLACES";

/// The first file descriptor that systemd passes to a program.
const FIRST_LISTENER: i32 = 3;

/// Returns the signals that ask for a restart. Until this call, they end the process.
pub(crate) fn signals() -> io::Result<Signals> {
    signal(SignalKind::user_defined2())
}

/// Stops the process that this one replaces. Then starts the program again on each signal, until the new
/// process stops this one.
pub(crate) async fn run(mut signals: Signals, listeners: &[TcpListener]) {
    stop_replaced();
    while signals.recv().await.is_some() {
        let result = match start_again(listeners) {
            Ok(mut process) => {
                tracing::info!(id = process.id(), "started a new process");
                process.wait().await.map(|status| status.to_string())
            }
            Err(error) => Err(error),
        };
        let reason = result.unwrap_or_else(|error| error.to_string());
        tracing::error!("the new process failed, so this one continues: {reason}");
    }
}

fn start_again(listeners: &[TcpListener]) -> io::Result<Child> {
    let mut arguments = env::args_os();
    // Not `current_exe`, which would not find a newer version of the program.
    let mut command = Command::new(arguments.next().unwrap_or_default());
    command
        .args(arguments)
        .env("LISTEN_FDS", listeners.len().to_string())
        .env(REPLACED, std::process::id().to_string());
    let mut mappings = Vec::new();
    for (listener, child_fd) in listeners.iter().zip(FIRST_LISTENER..) {
        mappings.push(FdMapping { parent_fd: listener.try_clone()?.into(), child_fd });
    }
    command.fd_mappings(mappings).map_err(io::Error::other)?;
    tokio::process::Command::from(command).spawn()
}

fn stop_replaced() {
    let replaced = env::var(REPLACED).ok().and_then(|id| id.parse().ok()).map(Pid::from_raw);
    // Another parent, or an error, means that the process has ended by itself.
    if let Some(process) = replaced.filter(|id| getppid() == *id) {
        let _ = kill(process, Signal::SIGTERM);
    }
}
