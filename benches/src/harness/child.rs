//! Starts the `scoreboard` program as its own child, for measurements that need a separate process.

use std::env::current_exe;
use std::ffi::OsString;
use std::process::Command;

/// Runs this program with `arguments`, and returns what it prints. If `wrapper` is not empty, its
/// words go before the program's path on the command line.
///
/// # Errors
///
/// Returns an error if the command is missing or fails.
pub fn run(wrapper: &[&str], arguments: &[&str]) -> Result<String, String> {
    let mut words: Vec<_> = wrapper.iter().map(OsString::from).collect();
    words.push(current_exe().map_err(|error| format!("cannot find this program: {error}"))?.into());

    let program = words[0].display();
    let output = Command::new(&words[0]).args(&words[1..]).args(arguments).output();
    let output = output.map_err(|error| format!("cannot run {program}: {error}"))?;

    if !output.status.success() {
        let log = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{program} failed: {}", log.lines().last().unwrap_or_default()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
