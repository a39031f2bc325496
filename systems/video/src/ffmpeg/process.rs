//! Runs ffmpeg or ffprobe on an untrusted file.

use std::env;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::{ChildStderr, Command};
use tokio::time::timeout;

use crate::error::Failure;

/// The name of the original in the directory. It has no extension, so only its content decides the format.
pub(crate) const ORIGINAL: &str = "original";

/// Containers that cannot name other files or URLs, as playlists and concat files do.
const FORMATS: &str = "mov,matroska,avi,mpegts,mpeg,flv,ogg,asf";

/// Decoders reject frames above 8K, which could take all memory.
pub(super) const MAX_PIXELS: u64 = 8192 * 4320;

/// The threads of each decoder, filter, and encoder. Each thread holds its own frames, so with one thread per core, a
/// video would need more memory on a larger machine.
pub(super) const THREADS: &str = "4";

/// Runs a program, and kills it when the input of the shell closes. That also happens after `kill -9` of this
/// process, which no destructor sees.
///
/// `$0` is its memory limit in KiB. On Linux, `-d` counts all memory that the program can write, but not the
/// addresses that it only reserves. Other systems may reject the limit.
const SUPERVISOR: &str = r#"
exec 3<&0
(read -r _ <&3; kill -9 0) >/dev/null 2>&1 &
ulimit -d "$0" 2>/dev/null
exec nice "$@" </dev/null 3<&-
"#;

/// Messages that blame the machine or its build of ffmpeg. The file is kept then, because a later attempt may work.
const SERVER_FAULTS: [&str; 7] = [
    "No space left",
    "Read-only file system",
    "Disk quota exceeded",
    "Too many open files",
    "Unknown encoder",
    "No such filter",
    "Unrecognized option",
];

/// Messages about the memory limit.
const OUT_OF_MEMORY: [&str; 4] = [
    "allocate memory",
    "malloc of size",          // x264
    "temporarily unavailable", // the stack of a thread
    "Failed to compensate",    // the silence for a gap in the sound
];

/// The limits of one run of a program.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) time: Duration,
    /// In bytes.
    pub(crate) memory: u64,
}

pub(crate) fn is_installed() -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    let exists = |name| env::split_paths(&path).any(|directory| directory.join(name).is_file());
    exists("ffmpeg") && exists("ffprobe")
}

pub(super) struct Outcome {
    pub(super) is_success: bool,
    /// The start of the error messages. ffmpeg also succeeds with a damaged file.
    pub(super) errors: String,
}

impl Outcome {
    /// Blames the file if the program has failed to do something with it, such as `read`.
    pub(super) fn check(&self, task: &str) -> Result<(), Failure> {
        if self.is_success {
            return Ok(());
        }

        // A message begins with the name and the memory address of its source, which the owner must not see.
        let first = self.errors.lines().next().unwrap_or("it gives no reason");
        let first = first.rsplit("] ").next().unwrap_or(first).replace(char::is_control, " ");
        Err(Failure::file(format!("ffmpeg cannot {task} the file: {first:.200}")))
    }
}

/// Runs a program on a file of the directory, and passes each line of its output to `read`.
pub(super) async fn run(
    program: &str,
    directory: &Path,
    input: &str,
    arguments: &[&str],
    Limits { time, memory }: Limits,
    mut read: impl FnMut(&str),
) -> Result<Outcome, Failure> {
    let mut command = Command::new("sh");
    command.args(["-c", SUPERVISOR, &(memory / 1024).to_string()]);
    command.args([program, "-v", "error", "-threads", THREADS]);
    command.args(["-protocol_whitelist", "file", "-format_whitelist", FORMATS]);
    // Otherwise, ffmpeg drops each subtitle that is not UTF-8.
    command.args(["-sub_charenc_mode", "ignore"]);
    command.args(["-max_pixels", &MAX_PIXELS.to_string(), "-i", input]).args(arguments);

    // The environment contains the S3 credentials.
    command.current_dir(directory).env_clear().envs(env::var_os("PATH").map(|path| ("PATH", path)));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    // `kill -9 0` ends all processes of the group.
    #[cfg(unix)]
    command.process_group(0);

    let mut child = command.spawn()?;
    let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let (Some(_keeps_alive), Some(output), Some(errors)) = pipes else {
        return Err("the child has no pipes".into());
    };

    let output = each_line(output, |line| {
        read(line);
        Ok(())
    });
    let status = async { Ok(child.wait().await?) };
    let ended = timeout(time, async { tokio::try_join!(output, messages(errors, memory), status) });
    let ((), errors, status) = ended.await.map_err(|_| {
        Failure::file(format!("{program} did not finish within its limit of {time:?}."))
    })??;

    if has_crashed(status) {
        return Err(Failure::file(format!("The file makes {program} crash.")));
    }

    // The shell uses 126 and 127 for a program that it cannot start, and ffmpeg 255 after SIGTERM or SIGINT.
    let is_broken = matches!(status.code(), None | Some(126 | 127 | 255));
    if is_broken || errors.lines().any(is_server_fault) {
        return Err(format!("{program} ended with {status}: {errors}").into());
    }
    Ok(Outcome { is_success: status.success(), errors })
}

fn is_server_fault(message: &str) -> bool {
    // A truncated input causes this error too, but only while ffmpeg reads.
    let is_failed_write = message.contains("Input/output error") && message.contains("writ");
    is_failed_write || SERVER_FAULTS.iter().any(|fault| message.contains(fault))
}

/// Reads a positive number as ffmpeg prints it, such as `1.5`, `30000/1001`, or `16:15`.
pub(super) fn ratio(input: &str) -> Option<f64> {
    let (above, below) = input.split_once(['/', ':']).unwrap_or((input, "1"));
    let number = above.parse::<f64>().ok()? / below.parse::<f64>().ok()?;
    (number.is_finite() && number > 0.0).then_some(number)
}

/// Returns whether a program has ended with SIGABRT, SIGFPE, or SIGSEGV. Other signals come from outside.
#[cfg(unix)]
fn has_crashed(status: ExitStatus) -> bool {
    use std::os::unix::process::ExitStatusExt;
    matches!(status.signal(), Some(6 | 8 | 11))
}

#[cfg(not(unix))]
fn has_crashed(_: ExitStatus) -> bool {
    false
}

/// Returns the start of the error messages. A damaged file can cause a message for each frame.
async fn messages(pipe: ChildStderr, memory: u64) -> Result<String, Failure> {
    let mut start = String::new();
    let lines = each_line(pipe, |line| {
        // x264 explains each refusal, unless it has no memory for a thread.
        let is_unexplained = start.is_empty() && line.contains("while opening encoder");
        // ffmpeg itself may continue for hours, skip a part of the file, and succeed.
        if is_unexplained || OUT_OF_MEMORY.iter().any(|message| line.contains(message)) {
            let limit = memory / 1_000_000;
            return Err(Failure::file(format!(
                "The file needs more memory than the limit of {limit} MB."
            )));
        }

        if start.len() < 16 << 10 {
            start.extend([line, "\n"]);
        }
        Ok(())
    });
    lines.await.map(|()| start)
}

async fn each_line(
    pipe: impl AsyncRead + Unpin,
    mut read: impl FnMut(&str) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut lines = BufReader::new(pipe).split(b'\n');
    while let Some(line) = lines.next_segment().await? {
        read(&String::from_utf8_lossy(&line))?;
    }
    Ok(())
}
