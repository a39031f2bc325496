//! Fault injection: clock skew and a full disk. The program under test needs no special support for
//! either.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use crate::clients::require;
use crate::program::{Data, Program};

/// A clock that a test can set while a program runs. It uses libfaketime, and changes only the wall
/// clock, not the monotonic clock.
#[derive(Debug)]
pub struct FakeClock {
    library: PathBuf,
    directory: TempDir,
}

impl FakeClock {
    /// Creates a clock with an offset from the real time, such as `+0`, `-30` (in seconds), or
    /// `+365d`. Returns `None` if libfaketime is missing.
    pub fn new(offset: &str) -> Option<Self> {
        let directories = fs::read_dir("/usr/lib").into_iter().flatten().flatten();
        let mut paths = directories.map(|entry| entry.path().join("faketime/libfaketimeMT.so.1"));
        let library = paths.find(|path| path.is_file());
        require(library.is_some(), "faketime is not installed");

        let clock = Self { library: library?, directory: TempDir::new().unwrap() };
        clock.set(offset);
        Some(clock)
    }

    /// Changes the offset immediately.
    pub fn set(&self, offset: &str) {
        // Write a new file and rename it, so that the program never reads a half-written offset.
        let next = self.directory.path().join("next");
        fs::write(&next, offset).unwrap();
        fs::rename(next, self.directory.path().join("offset")).unwrap();
    }

    /// Like [`Program::start`], but the program reads this clock.
    pub fn start(&self, path: &str, data: &Data, options: &[&str]) -> Program {
        let words = self.command();
        let command: Vec<_> = words.iter().map(String::as_str).chain([path]).collect();
        Program::start_command(&command, data, options)
    }

    /// Returns the command prefix that makes a program use this clock.
    pub fn command(&self) -> Vec<String> {
        vec![
            "env".into(),
            format!("LD_PRELOAD={}", self.library.display()),
            format!("FAKETIME_TIMESTAMP_FILE={}/offset", self.directory.path().display()),
            "FAKETIME_NO_CACHE=1".into(),
            "FAKETIME_DONT_FAKE_MONOTONIC=1".into(),
        ]
    }
}

/// A disk of 64 MiB for the data directory of one program. Its content is lost when the process
/// exits.
#[derive(Debug)]
pub struct SmallDisk {
    filler: PathBuf,
}

impl SmallDisk {
    /// Like [`Program::start`], but the data directory is on a new disk. Use it with
    /// [`Data::local`]. Returns `None` if the test cannot create a mount namespace.
    pub fn start(path: &str, data: &Data, options: &[&str]) -> Option<(Program, Self)> {
        let tried = Command::new("unshare").args(["-Urm", "true"]).status();
        if !require(tried.is_ok_and(|status| status.success()), "`unshare -Urm` fails") {
            return None;
        }

        let directory = data.directory().to_str().unwrap();
        let mount = r#"mount -t tmpfs -o size=64m small "$0" && exec "$@""#;
        let command = ["unshare", "-Urm", "sh", "-c", mount, directory, path];
        let program = Program::start_command(&command, data, options);
        let filler = format!("/proc/{}/root{directory}/filler", program.id()).into();
        Some((program, Self { filler }))
    }

    /// Uses up all free space.
    pub fn fill(&self) {
        let filled = io::copy(&mut io::repeat(1), &mut File::create(&self.filler).unwrap());
        assert_eq!(filled.unwrap_err().kind(), io::ErrorKind::StorageFull);
    }

    /// Frees the space that `fill` has used.
    pub fn free(&self) {
        fs::remove_file(&self.filler).unwrap();
    }
}
