//! Helpers that run the external programs for these tests.

use std::io::{Seek, Write};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, thread};

/// A child process that is killed when it is dropped.
pub(crate) struct Server(Child);

impl Server {
    pub(crate) fn start(command: &mut Command) -> Self {
        Self(command.stdout(Stdio::null()).spawn().unwrap())
    }

    pub(crate) fn kill(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Checks that a required program works. If the command fails, reports the test as skipped and
/// returns `None`, or panics in CI.
pub(crate) fn require(command: &[&str]) -> Option<()> {
    let output = Command::new(command[0]).args(&command[1..]).output();
    if output.is_ok_and(|output| output.status.success()) {
        return Some(());
    }

    let reason = format!("`{}` fails", command.join(" "));
    assert!(env::var_os("CI").is_none(), "{reason}");
    test_support::report_skipped_test(&reason);
    None
}

/// Runs a command with this input, and returns the lines of its output.
#[track_caller]
pub(crate) fn run(command: &mut Command, input: &str) -> Vec<String> {
    // Pass the input in a file. Writing it to a pipe could block while nobody is reading the
    // command's output.
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(input.as_bytes()).unwrap();
    file.rewind().unwrap();

    let output = command.stdin(file).output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().lines().map(String::from).collect()
}

pub(crate) fn free_ports<const N: usize>() -> [u16; N] {
    let listeners = [(); N].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    listeners.map(|listener| listener.local_addr().unwrap().port())
}

#[track_caller]
pub(crate) fn wait_until(mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < Duration::from_secs(30), "the server is not ready");
        thread::sleep(Duration::from_millis(10));
    }
}
