//! Finds the real end of each stream by reading all packets, without decoding them.
//!
//! The headers cannot be trusted for this. Browser recordings state no duration, Matroska states
//! one duration for all streams, and an attacker can state anything. We read the packets with
//! ffmpeg rather than ffprobe, because ffmpeg repairs jumps in the timestamps just as it does when
//! it transcodes. If a file consists of two concatenated recordings, ffprobe would report the
//! length of only one.

use std::path::Path;

use super::process::{self, Limits, ORIGINAL};
use crate::error::Failure;

/// Packet flags. `KEY` marks a key frame, `CORRUPT` a truncated or damaged packet, and `DISCARD` a
/// packet that the file's edit list hides.
const KEY: u32 = 1;
const CORRUPT: u32 = 2;
const DISCARD: u32 = 4;

pub(super) struct Scan {
    /// The extent of each stream, in the order in which the streams were requested.
    pub(super) streams: Vec<Extent>,
    pub(super) is_damaged: bool,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Extent {
    pub(super) packets: u64,
    /// The time of the first key frame, in seconds after the start of the file.
    pub(super) start: Option<f64>,
    /// The end of the last packet, in seconds after the start of the file.
    pub(super) end: f64,
    /// The unit of the timestamps, in seconds.
    time_base: f64,
}

pub(super) async fn scan(
    directory: &Path,
    streams: &[u64],
    limits: Limits,
) -> Result<Scan, Failure> {
    let maps: Vec<_> = streams.iter().map(|stream| format!("-map 0:{stream}")).collect();
    let line =
        format!("-nostdin {} -c copy -copyinkf -flush_packets 0 -f framecrc -", maps.join(" "));
    let arguments: Vec<_> = line.split(' ').collect();

    let mut scan = Scan { streams: vec![Extent::default(); streams.len()], is_damaged: false };
    let read = |line: &str| _ = scan.read(line);
    let outcome = process::run("ffmpeg", directory, ORIGINAL, &arguments, limits, read).await?;

    outcome.check("read")?;
    scan.is_damaged |= !outcome.errors.is_empty();
    Ok(scan)
}

impl Scan {
    /// Parses one line of ffmpeg's output. The line is either a time base such as `#tb 0: 1/1000`,
    /// or a packet with these fields: stream, DTS, PTS, duration, size, checksum, and `F=FLAGS`.
    fn read(&mut self, line: &str) -> Option<()> {
        if let Some(line) = line.strip_prefix("#tb ") {
            let (stream, time_base) = line.split_once(": ")?;
            self.stream(stream)?.time_base = process::ratio(time_base)?;
            return Some(());
        }

        let fields: Vec<_> = line.split(',').map(str::trim).collect();
        let [stream, dts, pts, duration, rest @ ..] = &fields[..] else { return None };
        let flags = rest.iter().find_map(|field| field.strip_prefix("F=0x"));
        let flags = flags.and_then(|flags| u32::from_str_radix(flags, 16).ok()).unwrap_or(KEY);
        self.is_damaged |= flags & CORRUPT != 0;

        let stream = self.stream(stream)?;
        stream.packets += 1;

        // Take the greater of the two timestamps, because ffmpeg prints a missing one as the lowest
        // possible number.
        let start = f64::max(dts.parse().ok()?, pts.parse().ok()?) * stream.time_base;
        if flags & KEY != 0 {
            stream.start.get_or_insert(start.max(0.0));
        }
        if flags & DISCARD == 0 {
            stream.end = stream.end.max(start + duration.parse::<f64>().ok()? * stream.time_base);
        }
        Some(())
    }

    fn stream(&mut self, number: &str) -> Option<&mut Extent> {
        self.streams.get_mut(number.parse::<usize>().ok()?)
    }
}
