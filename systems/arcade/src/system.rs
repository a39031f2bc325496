//! Supervises the process of one system: starts it, forwards its log, and stops it.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use gateway::Gateway;
use serde::Serialize;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdout};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::catalog::Entry;
use crate::launch::Launch;

/// How long a system gets to stop before it is killed. It is long because `kv` can wait 20 seconds
/// for its nodes.
const STOP_TIMEOUT: Duration = Duration::from_secs(40);

/// How long to wait for the rest of the log after a process has exited.
const LAST_LINES: Duration = Duration::from_secs(5);

/// Advice that is added to the error message if a port of `kv` is taken. An existing store cannot
/// change its ports, because a node's address is its name in the hash ring.
const KV_KEEPS_PORTS: &str = "A store that has run before keeps its ports, \
                              so also start a new one with --set kv.data=DIRECTORY";

pub(crate) struct System {
    pub(crate) entry: &'static Entry,
    launch: Launch,
    state: watch::Sender<State>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub(crate) enum State {
    Stopped,
    Starting,
    Running { address: SocketAddr, process: Option<u32> },
    Stopping,
    Failed { reason: String },
}

impl State {
    fn has_process(&self) -> bool {
        !matches!(self, Self::Stopped | Self::Failed { .. })
    }
}

impl System {
    pub(crate) fn new(entry: &'static Entry, launch: Launch) -> Arc<Self> {
        Arc::new(Self { entry, launch, state: watch::Sender::new(State::Stopped) })
    }

    pub(crate) fn state(&self) -> State {
        self.state.borrow().clone()
    }

    /// Starts the system unless its process already exists, and waits until it is ready.
    pub(crate) async fn start(self: &Arc<Self>) -> Result<(), String> {
        if self.change(|state| !state.has_process(), State::Starting) {
            tokio::spawn(Arc::clone(self).supervise());
        }

        let name = self.entry.name;
        match self.after_start().await {
            State::Running { .. } => Ok(()),
            State::Failed { reason } => Err(format!("cannot start {name}: {reason}")),
            _ => Err(format!("cannot start {name}: it is being stopped")),
        }
    }

    /// Waits while the system is starting, and returns its state.
    pub(crate) async fn after_start(&self) -> State {
        self.until(|state| *state != State::Starting).await
    }

    /// Stops the system, and waits until its process has ended.
    pub(crate) async fn stop(&self) {
        self.change(State::has_process, State::Stopping);
        self.until(|state| *state != State::Stopping).await;
    }

    /// Deregisters the system from the gateway whenever its process ends, because a process that
    /// crashes cannot do so itself. Otherwise, another program could take over the port, and would
    /// receive requests with the users' cookies.
    pub(crate) async fn deregister_after_each_exit(&self, gateway: &Gateway) {
        while let running @ State::Running { address, .. } =
            self.until(|state| matches!(state, State::Running { .. })).await
        {
            self.until(|state| *state != running && *state != State::Stopping).await;
            if let Err(error) = gateway.deregister(address) {
                tracing::warn!("cannot deregister {}: {error}", self.entry.name);
            }
        }
    }

    /// Sets the state to `new` if the current state meets `condition`, and returns whether it did
    /// so.
    fn change(&self, condition: impl Fn(&State) -> bool, new: State) -> bool {
        self.state.send_if_modified(|state| condition(state).then(|| *state = new).is_some())
    }

    async fn until(&self, condition: impl FnMut(&State) -> bool) -> State {
        self.state.subscribe().wait_for(condition).await.expect("`self` has the sender").clone()
    }

    /// Runs the system's process until it ends. Only this task sets the state to `Stopped` or
    /// `Failed`, so a second process cannot start while the first one is still running.
    async fn supervise(self: Arc<Self>) {
        let reason = match self.launch.command().spawn() {
            Ok(child) => self.follow(child).await,
            Err(error) => format!("cannot run the program: {error}"),
        };

        if !self.change(|state| *state == State::Stopping, State::Stopped) {
            tracing::error!("{} has ended: {reason}", self.entry.name);
            self.state.send_replace(State::Failed { reason });
        }
    }

    /// Waits until the process ends, and returns why it has ended.
    async fn follow(self: &Arc<Self>, mut child: Child) -> String {
        let pipes = child.stdout.take().zip(child.stderr.take());
        let (output, log) = pipes.expect("the command has pipes");
        let output = tokio::spawn(Arc::clone(self).read_output(output, child.id()));
        let log = tokio::spawn(pass_on_log(self.entry.name, log));

        let status = self.wait(child).await;
        output.abort();

        // Limit the wait for the end of the log, because a program that the system has started can
        // keep the pipe open.
        if let Ok(Ok(Some(error))) = timeout(LAST_LINES, log).await {
            return self.with_hint(error);
        }
        status.map_or_else(|error| error.to_string(), |status| status.to_string())
    }

    /// Waits until the process ends. If the state becomes `Stopping`, closes the process's standard
    /// input, and kills the process if it has not exited after `STOP_TIMEOUT`.
    async fn wait(&self, mut child: Child) -> io::Result<ExitStatus> {
        let input = child.stdin.take();
        tokio::select! {
            status = child.wait() => return status,
            _ = self.until(|state| *state == State::Stopping) => drop(input),
        }

        if timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
            child.start_kill()?;
        }
        child.wait().await
    }

    /// Watches the system's standard output for the line that says the system is ready. The rest of
    /// the output is discarded, because the URLs that a system prints would bypass the gateway.
    async fn read_output(self: Arc<Self>, output: ChildStdout, process: Option<u32>) {
        let mut lines = BufReader::new(output).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            if let Some(Ok(address)) = line.strip_prefix("ready on http://").map(str::parse) {
                self.change(|state| *state == State::Starting, State::Running { address, process });
            }
        }
    }

    fn with_hint(&self, error: String) -> String {
        let Some(option) = self.launch.option_of(&error) else { return error };

        let name = self.entry.name;
        let hint =
            format!("{error}. Choose another port with --set {name}.{option}=127.0.0.1:PORT");
        match (name, option) {
            ("kv", "resp") => format!("{hint}. {KV_KEEPS_PORTS}"),
            _ => hint,
        }
    }
}

/// Forwards each log line, prefixed with the name of its system. Returns the first fatal error that
/// the process printed.
async fn pass_on_log(name: &'static str, log: ChildStderr) -> Option<String> {
    let mut lines = BufReader::new(log).split(b'\n');
    let mut error = None;
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = String::from_utf8_lossy(&line);
        error = error.or_else(|| line.strip_prefix("error: ").map(String::from));

        // Write on a blocking thread, because the write blocks if nobody reads our standard error.
        // The child process then drops log lines, but the gateway, which runs in this process,
        // keeps working.
        let line = format!("{name:>9} | {line}\n");
        let _ = spawn_blocking(move || io::stderr().write_all(line.as_bytes())).await;
    }
    error
}
