//! Helpers that generate clips with ffmpeg, and that start nodes with a wrapper script in place of
//! ffmpeg.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use serde_json::Value;
use testing::{Data, Program, eventually, installed, program};

use crate::support::{PASSWORD, VIDEO};

/// The ffmpeg input options for a clip that costs next to nothing to transcode.
pub(crate) const TINY: &str = "-f lavfi -i testsrc=size=64x48:rate=5:duration=3";

/// Runs ffmpeg, and returns the content of its output file. The last word of `arguments` is the
/// name of that file, and `{}` in `arguments` stands for `directory`.
pub(crate) fn clip_in(directory: &Data, arguments: &str) -> Option<Vec<u8>> {
    let (arguments, name) = arguments.rsplit_once(' ').unwrap();
    let line = format!("-v error -y {arguments} {{}}/{name}");
    let line = line.replace("{}", directory.directory().to_str().unwrap());
    program("ffmpeg", &line.split_whitespace().collect::<Vec<_>>())?;
    Some(fs::read(directory.directory().join(name)).unwrap())
}

pub(crate) fn clip(arguments: &str) -> Option<Vec<u8>> {
    clip_in(&Data::local(), arguments)
}

pub(crate) fn tiny_clip() -> Option<Vec<u8>> {
    clip(&format!("{TINY} tiny.mp4"))
}

/// Returns a tiny clip that is padded to `size` bytes with an MP4 `free` box, which players skip.
pub(crate) fn padded_clip(size: usize) -> Option<Vec<u8>> {
    let clip = tiny_clip()?;
    let padding = u32::try_from(size - clip.len()).unwrap();
    let mut padded = [&clip[..], &padding.to_be_bytes(), b"free"].concat();
    padded.extend((padded.len()..size).map(|at| (at % 251) as u8));
    Some(padded)
}

/// Returns a clip of a few kilobytes that lasts `seconds`. It consists of two black frames in 360p.
pub(crate) fn long_clip(seconds: u32) -> Option<Vec<u8>> {
    clip(&format!("-f lavfi -i color=size=640x360:rate=2/{seconds} -frames 2 a.mkv"))
}

/// Returns the streams that ffprobe finds at a URL.
pub(crate) fn streams(url: &str) -> Vec<Value> {
    let arguments = ["-v", "error", "-of", "json", "-show_streams", url];
    let description: Value =
        serde_json::from_str(&program("ffprobe", &arguments).unwrap()).unwrap();
    description["streams"].as_array().unwrap().clone()
}

/// A directory that serves as a node's `PATH`. It has only a few programs, which a test can replace
/// while the node runs.
pub(crate) struct Tools(Data);

impl Tools {
    pub(crate) fn without_ffmpeg() -> Self {
        let tools = Self(Data::local());
        for name in ["sh", "nice", "sleep", "ln", "mkfifo"] {
            std::os::unix::fs::symlink(find(name), tools.path(name)).unwrap();
        }
        tools.script("video", &format!("PATH={} exec {VIDEO} \"$@\"", tools.path("").display()));
        tools
    }

    /// Returns tools whose ffmpeg runs a shell command, `before`, at the start of each transcoding.
    /// In that command, `$here` is the tools' directory.
    pub(crate) fn with_ffmpeg(before: &str) -> Option<Self> {
        installed("ffmpeg").then(|| {
            let tools = Self::without_ffmpeg();
            tools.install(before);
            tools
        })
    }

    /// Makes ffmpeg read so slowly that it does not finish.
    pub(crate) fn with_endless_ffmpeg() -> Option<Self> {
        Self::with_ffmpeg(r#"set -- -readrate 0.001 "$@""#)
    }

    pub(crate) fn install(&self, before: &str) {
        let transcoding = format!("echo $$ >$here/pid\n{before}");
        self.wrap("ffmpeg", &format!("case \"$*\" in *-filter_complex*) {transcoding}\nesac"));
        self.wrap("ffprobe", "");
    }

    pub(crate) fn wrap(&self, name: &str, before: &str) {
        let here = self.path("");
        let real = find(name);
        let here = here.display();
        let real = real.display();
        self.script(name, &format!("here={here}\n{before}\nexec {real} \"$@\""));
    }

    pub(crate) fn start(&self, data: &Data, options: &[&str]) -> Program {
        let video = self.path("video");
        Program::start_command(
            &["sh", video.to_str().unwrap()],
            data,
            &[&PASSWORD, options].concat(),
        )
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.directory().join(name)
    }

    /// Waits until ffmpeg has started, and returns a closure that tells whether that process is
    /// still running.
    pub(crate) async fn until_ffmpeg_runs(&self) -> impl Fn() -> bool + use<> {
        eventually("ffmpeg runs", async || self.last_ffmpeg().is_some()).await;
        let pid = self.last_ffmpeg().unwrap();
        move || is_running(pid)
    }

    /// Returns the process id of the last ffmpeg that was started for transcoding.
    pub(crate) fn last_ffmpeg(&self) -> Option<u32> {
        fs::read_to_string(self.path("pid")).ok()?.trim().parse().ok()
    }

    fn script(&self, name: &str, lines: &str) {
        fs::write(self.path(name), format!("#!/bin/sh\n{lines}\n")).unwrap();
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(0o755)).unwrap();
    }
}

/// Returns whether a process is running. One that has exited stays in `/proc` as a zombie (state
/// `Z`) until its parent waits for it, and does not count.
pub(crate) fn is_running(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

fn find(name: &str) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap();
    std::env::split_paths(&path)
        .map(|directory| directory.join(name))
        .find(|it| it.is_file())
        .unwrap()
}
