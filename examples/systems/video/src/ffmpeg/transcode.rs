//! Decodes the original once, and writes all versions and tracks. The thumbnails come from the smallest version.

use std::path::Path;

use tokio::fs;
use tokio::sync::watch;

use super::failure::Failure;
use super::probe::{MAX_SECONDS, Source, Track, incomplete, too_long};
use super::process::{Limits, ORIGINAL, THREADS};
use super::{manifests, process, versions};
use crate::media::{self, DASH, Media, PLAIN, Version};

/// Players can begin, and change the version, after one segment.
const SEGMENT_SECONDS: f64 = 2.0;
const THUMBNAIL_SECONDS: u32 = 10;
const THUMBNAIL_FRAME: (f64, f64) = (320.0, 180.0);

pub(crate) async fn transcode(
    folder: &Path,
    source: &Source,
    limits: Limits,
    percent: &watch::Sender<u8>,
) -> Result<Media, Failure> {
    let versions = versions::choose(source.width, source.height);
    let command = command(source, &versions);
    let arguments: Vec<_> = command.iter().map(String::as_str).collect();
    let outcome = process::run("ffmpeg", folder, ORIGINAL, &arguments, limits, |line| {
        let done = line.strip_prefix("out_time_us=").and_then(|done| done.parse::<f64>().ok());
        if let Some((done, seconds)) = done.zip(source.seconds) {
            #[allow(clippy::cast_sign_loss)]
            percent.send_replace((done / 1e4 / seconds).clamp(0.0, 99.0) as u8);
        }
    });
    let outcome = outcome.await?;

    let playlist = fs::read_to_string(folder.join(media::playlist(0))).await.unwrap_or_default();
    let seconds: f64 = manifests::lengths(&playlist).sum();
    // Without an error, a short picture only means that the sound goes on after it.
    let is_short = source.seconds.is_some_and(|stated| seconds < 0.98 * stated - 0.2);
    if outcome.is_success && is_short && !outcome.errors.is_empty() {
        return Err(incomplete());
    } else if !outcome.is_success || seconds == 0.0 {
        let first = outcome.errors.lines().next().unwrap_or("it contains no frames");
        let first = first.replace(char::is_control, " ");
        return Err(Failure::file(format!("ffmpeg cannot transcode the file: {first:.200}")));
    } else if seconds > MAX_SECONDS {
        return Err(too_long());
    }

    let languages = |tracks: &[Track]| tracks.iter().map(|it| it.language.clone()).collect();
    let (audio, subtitles) = (languages(&source.audio), languages(&source.subtitles));
    let thumbnails = thumbnails(folder, source, limits).await?;
    let media = Media { seconds, versions, audio, subtitles, thumbnails };
    manifests::write(folder, &media).await?;
    Ok(media)
}

/// Writes the thumbnails, and returns their number. If the size of the picture changes within the original, ffmpeg
/// starts its filters again, and would repeat thumbnails.
async fn thumbnails(folder: &Path, source: &Source, limits: Limits) -> Result<usize, Failure> {
    let scale = scale(versions::fit(source.width, source.height, THUMBNAIL_FRAME));
    let (filter, names) =
        (format!("fps=1/{THUMBNAIL_SECONDS}:round=up,{scale}"), media::thumbnail("%d"));
    let line = format!(
        "-nostdin -filter_threads 1 -vf {filter} -threads 1 -q:v 6 -start_number 0 {names}"
    );
    let arguments: Vec<_> = line.split(' ').collect();
    let outcome = process::run("ffmpeg", folder, PLAIN, &arguments, limits, |_| {}).await?;
    if !outcome.is_success {
        return Err(format!("ffmpeg cannot write the thumbnails: {}", outcome.errors).into());
    }
    let mut count = 0;
    while fs::try_exists(folder.join(media::thumbnail(count))).await? {
        count += 1;
    }
    Ok(count)
}

fn command(source: &Source, versions: &[Version]) -> Vec<String> {
    let mut outputs = vec![segments(source, versions), plain(source, versions[0])];
    for (number, track) in source.subtitles.iter().enumerate() {
        outputs.push(format!("-map 0:{} {}", track.stream, media::subtitles(number)));
    }
    // The tags of a phone contain the place of the recording. A file can be longer than it says.
    let each = format!("-map_metadata -1 -map_chapters -1 -t {}", MAX_SECONDS + 1.0);
    let outputs = outputs.join(&format!(" {each} "));
    let graph = filters(source, versions);
    let threads = format!("-filter_threads 1 -filter_complex_threads {THREADS}");
    let line =
        format!("-nostdin -progress pipe:1 {threads} -filter_complex {graph} {each} {outputs}");
    // Only the list of adaptation sets contains blanks, which it writes as `|`.
    line.split_whitespace().map(|word| word.replace('|', " ")).collect()
}

/// Returns a graph with the outputs `[v0]`, `[v1]`, …, and `[plain]`.
fn filters(source: &Source, versions: &[Version]) -> String {
    let mut branches = vec![format!("{}[plain]", scale(versions[0]))];
    branches.extend(versions.iter().enumerate().map(|(at, &it)| format!("{}[v{at}]", scale(it))));

    let Source { picture, frame_rate, .. } = source;
    let inputs: Vec<_> = (0..branches.len()).map(|at| format!("[in{at}]")).collect();
    let split = format!("split={}{}", inputs.len(), inputs.concat());
    let mut chains = vec![format!("[0:{picture}]fps={frame_rate}:start_time=0,{split}")];
    chains.extend(inputs.into_iter().zip(branches).map(|(input, branch)| input + &branch));
    chains.join(";")
}

fn scale(Version { width, height, .. }: Version) -> String {
    format!("scale={width}:{height},setsar=1")
}

/// Returns the output with the segments that HLS and DASH share.
fn segments(source: &Source, versions: &[Version]) -> String {
    let (mut words, mut sets) = (vec![codecs(source)], vec!["id=0,streams=v".to_owned()]);
    for (at, version) in versions.iter().enumerate() {
        words.push(format!("-map [v{at}] {}", rate(at, *version)));
    }
    for (at, Track { stream, language }) in source.audio.iter().enumerate() {
        words.push(format!("-map 0:{stream} -metadata:s:a:{at} language={language}"));
        sets.push(format!("id={},streams={}", at + 1, versions.len() + at));
    }
    let [header, segment] = ["0", "$Number$"].map(|it| media::segment("$RepresentationID$", it));
    format!(
        "{} -f dash -hls_playlist 1 -seg_duration {SEGMENT_SECONDS} -adaptation_sets {} \
         -init_seg_name {header} -media_seg_name {segment} {DASH}",
        words.join(" "),
        sets.join("|")
    )
}

fn plain(source: &Source, version: Version) -> String {
    let audio = source.audio.first().map(|track| format!("-map 0:{}", track.stream));
    let (audio, codecs, rate) = (audio.unwrap_or_default(), codecs(source), rate(0, version));
    format!("-map [plain] {audio} {codecs} {rate} -movflags +faststart {PLAIN}")
}

/// Puts the key frames of all versions at the same times, so that players can change between them.
fn codecs(source: &Source) -> String {
    let frames = (source.frame_rate * SEGMENT_SECONDS).ceil();
    // Players wait at gaps in the sound, so silence fills them up to the end. For old versions of
    // ffmpeg, a length of 0 means endless silence.
    let seconds = source.seconds.unwrap_or(0.1);
    format!(
        "-threads {THREADS} -c:v libx264 -preset veryfast -crf 25 -pix_fmt yuv420p -g {frames} -sc_threshold 0 \
         -c:a aac -b:a 96k -ac 2 -af aresample=48000:async=1:first_pts=0,apad=whole_dur={seconds}"
    )
}

fn rate(at: usize, Version { kbit, .. }: Version) -> String {
    // For a tiny picture, x264 would choose level 1b, which dash.js cannot play in Chromium.
    let level = if kbit < 200 { format!("-level:v:{at} 3.0") } else { String::new() };
    // Players wait for the whole first segment. With a full buffer at the start, it would be the largest one.
    let start = format!("-rc_init_occupancy:v:{at} {}k", kbit / 2);
    format!("-maxrate:v:{at} {kbit}k -bufsize:v:{at} {kbit}k {start} {level}")
}
