//! A small disk for each node, which can hang, fail, fill up, and damage its files.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::network::shell;

/// The library that makes `fsync` hang or fail.
pub(super) const LIBRARY: &str = "/run/faulty_disk.so";

pub(super) fn compile_library() {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/lab/faulty_disk.c");
    shell(&format!("cc -shared -fPIC -o {LIBRARY} '{source}' -ldl"));
}

pub(super) fn add(node: u8) {
    shell(&format!(
        "mkdir -p {0}; mount -t tmpfs -o size=128m disk {0}; mkdir {0}/data",
        root(node)
    ));
}

/// Returns the working directory of a node.
pub(super) fn root(node: u8) -> String {
    format!("/run/disks/{node}")
}

/// Returns the environment variables that tell the [`LIBRARY`] which marker files make the disk
/// hang or fail.
pub(super) fn environment(node: u8) -> [(&'static str, String); 2] {
    [("DISK_HANGS", "hangs"), ("DISK_FAILS", "fails")]
        .map(|(name, file)| (name, format!("{}/{file}", root(node))))
}

/// Returns the data directory of a node.
pub(crate) fn data(node: u8) -> String {
    format!("{}/data/kv", root(node))
}

pub(crate) fn hang(node: u8) {
    shell(&format!("touch {}/hangs", root(node)));
}

pub(crate) fn fail(node: u8) {
    shell(&format!("touch {}/fails", root(node)));
}

/// Fills the disk until only `left` bytes are free.
pub(crate) fn fill(node: u8, left: u64) {
    let free = common::disk::free_bytes(Path::new(&root(node))).unwrap();
    shell(&format!("fallocate --length {} {}/filler", free - left, root(node)));
}

/// Undoes [`hang`], [`fail`], and [`fill`].
pub(crate) fn repair(node: u8) {
    shell(&format!("cd {}; rm -f hangs fails filler", root(node)));
}

pub(crate) fn wipe(node: u8) {
    shell(&format!("rm -rf {}", data(node)));
}

/// Replaces the data directory with a copy of another directory.
pub(crate) fn replace(node: u8, with: &str) {
    shell(&format!("rm -rf {0}; cp -r {with} {0}", data(node)));
}

/// Drops the second half of the write-ahead log in a directory, like a disk that only pretends to
/// sync.
pub(crate) fn truncate_log(directory: &str) {
    let (log, length) = open_log(directory);
    log.set_len(length / 2).unwrap();
}

/// Overwrites one sector of the write-ahead log with zeros, starting `percent` percent into the
/// log.
pub(crate) fn damage_log(directory: &str, percent: u64) {
    let (log, length) = open_log(directory);
    log.write_all_at(&[0; 512], length * percent / 100).unwrap();
}

/// Opens the write-ahead log. Also returns its length, not counting the preallocated space.
fn open_log(directory: &str) -> (File, u64) {
    let is_log = |path: &PathBuf| path.extension().is_some_and(|it| it == "jnl");
    let mut paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let log = File::options().read(true).write(true).open(paths.find(is_log).unwrap()).unwrap();

    let metadata = log.metadata().unwrap();
    let mut bytes = vec![0; metadata.len().min(512 * metadata.blocks()) as usize];
    log.read_exact_at(&mut bytes, 0).unwrap();
    (log, bytes.iter().rposition(|byte| *byte != 0).unwrap() as u64)
}
