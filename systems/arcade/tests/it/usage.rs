//! Reads the memory usage, CPU time, and open files of processes from `/proc`.

use std::fs;
use std::time::Duration;

/// Returns the fields of `/proc/PID/stat` that follow the program name, or `None` if the process
/// has ended.
fn stat(process: u32) -> Option<Vec<u64>> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let (_, fields) = stat.rsplit_once(") ").filter(|(_, fields)| !fields.starts_with('Z'))?;
    Some(fields.split(' ').map(|field| field.parse().unwrap_or(0)).collect())
}

pub(crate) fn runs(process: u32) -> bool {
    stat(process).is_some()
}

/// Returns a process and all its descendants.
pub(crate) fn family(process: u32) -> Vec<u32> {
    let all = fs::read_dir("/proc").unwrap();
    let all = all.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let children = all.filter(|other| stat(*other).is_some_and(|it| it[1] == u64::from(process)));
    children.flat_map(family).chain([process]).collect()
}

/// Returns the CPU time that some processes have used, on all cores together.
pub(crate) fn cpu(processes: &[u32]) -> Duration {
    let ticks = processes.iter().filter_map(|process| stat(*process)).map(|it| it[11] + it[12]);
    Duration::from_millis(10 * ticks.sum::<u64>())
}

/// Returns the total resident memory of the processes. Code that they share is counted once for
/// each process.
pub(crate) fn megabytes(processes: &[u32]) -> u64 {
    let kib = processes.iter().filter_map(|process| {
        let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
        status.split_once("VmRSS:")?.1.split_whitespace().next()?.parse::<u64>().ok()
    });
    kib.sum::<u64>() * 1024 / 1_000_000
}

pub(crate) fn open_files(processes: &[u32]) -> u64 {
    let directories = processes.iter().filter_map(|it| fs::read_dir(format!("/proc/{it}/fd")).ok());
    directories.flatten().count() as u64
}
