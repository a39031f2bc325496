//! Finds out what an uploaded file contains, and rejects files that cannot become a video.

use std::io;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use tokio::fs::File;
use tokio::io::AsyncReadExt;

use super::process::{self, Limits, MAX_PIXELS, ORIGINAL};
use super::scan::scan;
use super::source::{Picture, Source, Track, Transfer};
use crate::error::Failure;

const MAX_SECONDS: f64 = 4.0 * 3600.0;
const MAX_TRACKS: usize = 32;

/// The lowest frame rate of the output. The duration is rounded to whole frames, and even at this
/// rate, that changes it by less than 0.2 s.
const MIN_FRAME_RATE: f64 = 5.0;
const MAX_FRAME_RATE: f64 = 60.0;

/// How many times the output can repeat each frame on average. The frame rate is lowered to stay
/// within this limit, but not below [`MIN_FRAME_RATE`].
const MAX_REPEATS: f64 = 100.0;

/// The timeout for reading the whole file.
const TIME_LIMIT: Duration = Duration::from_secs(600);

/// How many bytes of ffprobe's output to keep. There has to be a limit, because the metadata tags
/// in a file can have any size.
const MAX_OUTPUT: usize = 1 << 20;

const ENTRIES: &str = "format=format_name,duration:\
    stream=index,codec_type,codec_name,width,height,sample_rate,sample_aspect_ratio,\
    r_frame_rate,avg_frame_rate,time_base,nb_frames,field_order,color_transfer:\
    stream_tags=language:stream_disposition=attached_pic,default:stream_side_data=rotation";

/// The subtitle codecs that contain text. Subtitles in other codecs are images, and are left out.
const TEXT_CODECS: [&str; 6] = ["subrip", "ass", "ssa", "mov_text", "webvtt", "text"];

pub(crate) async fn probe(directory: &Path, memory: u64) -> Result<Source, Failure> {
    let limits = Limits { time: TIME_LIMIT, memory };
    let description = describe(directory, limits).await?;

    let mut audio = streams(&description, "audio");
    // Drop tracks without a sample rate, because TV recordings declare tracks that they do not use.
    audio.retain(|stream| number(&stream["sample_rate"]).is_some());
    // Put the default track first, because players that ignore the default flag use the first
    // track.
    audio.sort_by_key(|stream| stream["disposition"]["default"] != 1);

    let mut subtitles = streams(&description, "subtitle");
    subtitles.retain(|stream| TEXT_CODECS.iter().any(|codec| stream["codec_name"] == *codec));
    let mut audio = tracks(&audio, "audio")?;
    let subtitles = tracks(&subtitles, "subtitle")?;

    // Prefer a real video stream, then an attached picture such as the cover of a song, and last a
    // stream that is declared but unused.
    let videos = streams(&description, "video");
    let video = videos
        .iter()
        .min_by_key(|stream| (stream["width"] == 0, stream["disposition"]["attached_pic"] == 1));
    let video = video.ok_or_else(|| Failure::file("The file contains no picture."))?;
    let mut picture = picture(video)?;

    let mut indexes = vec![picture.stream];
    indexes.extend(audio.iter().chain(&subtitles).map(|track| track.stream));
    let scan = scan(directory, &indexes, limits).await?;
    picture.frames = scan.streams[0].packets;
    picture.start = scan.streams[0].start.unwrap_or(0.0);
    for (track, stream) in audio.iter_mut().zip(&scan.streams[1..]) {
        track.start = stream.start.unwrap_or(0.0);
    }

    // When computing the duration, ignore subtitle tracks that end after `MAX_SECONDS`. One stray
    // subtitle is no reason to reject a video as too long.
    let (essential, texts) = scan.streams.split_at(1 + audio.len());
    let texts = texts.iter().filter(|stream| stream.end <= MAX_SECONDS);
    let seconds = essential.iter().chain(texts).map(|stream| stream.end).fold(0.0, f64::max);

    let stated = stated_seconds(&description["format"], video);
    let is_short = stated.is_some_and(|stated| seconds < 0.98 * stated - 0.2);
    if (is_short && scan.is_damaged) || is_truncated_wmv(directory).await? {
        return Err(incomplete());
    }
    if picture.frames == 0 {
        return Err(Failure::file("The picture of the file has no frames."));
    }
    if seconds > MAX_SECONDS {
        let hours = MAX_SECONDS / 3600.0;
        return Err(Failure::file(format!("The video is too long: the limit is {hours} hours.")));
    }

    let frame_rate = frame_rate(video, picture.frames as f64 / seconds);
    // Round up to whole frames, but ignore up to a quarter of a frame, because audio codecs add a
    // few milliseconds of padding.
    let frames = (seconds * frame_rate - 0.25).ceil().max(1.0);
    Ok(Source { picture, audio, subtitles, seconds: frames / frame_rate, frame_rate })
}

/// Runs ffprobe, and returns its description of the file's headers.
async fn describe(directory: &Path, limits: Limits) -> Result<Value, Failure> {
    let mut output = String::new();
    let read = |line: &str| {
        if output.len() < MAX_OUTPUT {
            output.push_str(line);
        }
    };
    let arguments = ["-of", "json", "-show_entries", ENTRIES];
    let outcome = process::run("ffprobe", directory, ORIGINAL, &arguments, limits, read).await?;

    match serde_json::from_str(&output) {
        Ok(description) if outcome.is_success => Ok(description),
        _ if outcome.errors.contains("moov atom not found") => Err(incomplete()),
        _ => Err(Failure::file(
            "The file is not a video in one of these formats: MP4, MOV, MKV, WebM, AVI, MPEG, FLV, \
             Ogg, WMV.",
        )),
    }
}

fn incomplete() -> Failure {
    Failure::file("The file is incomplete or damaged: it ends too early.")
}

/// Returns the streams of one kind. Streams without a known codec, such as a phone's spatial audio,
/// are left out.
fn streams<'a>(description: &'a Value, kind: &str) -> Vec<&'a Value> {
    let streams = description["streams"].as_array().into_iter().flatten();
    streams.filter(|it| it["codec_type"] == kind && it["codec_name"].is_string()).collect()
}

fn picture(video: &Value) -> Result<Picture, Failure> {
    let width = video["width"].as_f64().unwrap_or(0.0);
    let height = video["height"].as_f64().unwrap_or(0.0);
    let pixels = width * height;
    if !(1.0..=MAX_PIXELS as f64).contains(&pixels) {
        return Err(Failure::file(format!(
            "The picture is unreadable, or has more than {MAX_PIXELS} pixels."
        )));
    }

    // Convert to square pixels by shrinking one side. Stretching the other side would invent
    // pixels.
    let aspect = number(&video["sample_aspect_ratio"]).unwrap_or(1.0);
    let mut sides = [width * aspect.min(1.0), height / aspect.max(1.0)];
    let mut side_data = video["side_data_list"].as_array().into_iter().flatten();
    let rotation = side_data.find_map(|data| data["rotation"].as_i64()).unwrap_or(0);
    if rotation.rem_euclid(180) == 90 {
        sides.reverse();
    }

    Ok(Picture {
        stream: video["index"].as_u64().unwrap_or(0),
        start: 0.0,
        width: sides[0],
        height: sides[1],
        pixels,
        frames: 0,
        is_interlaced: matches!(video["field_order"].as_str(), Some("tt" | "bb" | "tb" | "bt")),
        hdr: match video["color_transfer"].as_str() {
            Some("smpte2084") => Some(Transfer::Pq),
            Some("arib-std-b67") => Some(Transfer::Hlg),
            _ => None,
        },
    })
}

fn tracks(streams: &[&Value], kind: &str) -> Result<Vec<Track>, Failure> {
    if streams.len() > MAX_TRACKS {
        return Err(Failure::file(format!("The file has more than {MAX_TRACKS} {kind} tracks.")));
    }

    // Accept only simple language tags, because the language ends up in ffmpeg's arguments, in
    // playlists, and in XML.
    let is_plain = |language: &&str| {
        (2..=12).contains(&language.len())
            && language.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let track = |stream: &&Value| Track {
        stream: stream["index"].as_u64().unwrap_or(0),
        start: 0.0,
        language: stream["tags"]["language"].as_str().filter(is_plain).unwrap_or("und").to_owned(),
        codec: stream["codec_name"].as_str().unwrap_or_default().to_owned(),
    };
    Ok(streams.iter().map(track).collect())
}

/// Chooses the constant frame rate of the output. `real` is the number of frames per second that
/// the file actually contains.
fn frame_rate(video: &Value, real: f64) -> f64 {
    // Ignore a nominal rate above the maximum. In a file with a variable frame rate, it can be in
    // the thousands.
    let nominal = number(&video["r_frame_rate"]).filter(|&rate| rate <= MAX_FRAME_RATE);
    let average = number(&video["avg_frame_rate"]).unwrap_or(30.0).round();
    let stated = nominal.unwrap_or(average.clamp(24.0, MAX_FRAME_RATE));

    stated.min((MAX_REPEATS * real).floor()).max(MIN_FRAME_RATE)
}

/// Returns the duration that the file had when it was written, if its format records that.
fn stated_seconds(format: &Value, video: &Value) -> Option<f64> {
    match format["format_name"].as_str()? {
        // These formats record no duration. ffprobe only estimates it from the timestamps at the
        // end.
        "mpegts" | "mpeg" | "ogg" => None,
        // Use the frame count, because ffprobe shortens an AVI's duration to fit the size of the
        // file.
        "avi" => Some(number(&video["nb_frames"])? * number(&video["time_base"])?),
        _ => number(&format["duration"]),
    }
}

/// Returns whether the uploaded file is a WMV file that is more than 2% smaller than its header
/// says. ffmpeg does not report such truncation.
async fn is_truncated_wmv(directory: &Path) -> io::Result<bool> {
    // The GUIDs of the Header Object and the File Properties Object, from the ASF specification,
    // 3.1 and 3.2.
    const HEADER: [u8; 16] = 0x3026_b275_8e66_cf11_a6d9_00aa_0062_ce6c_u128.to_be_bytes();
    const PROPERTIES: [u8; 16] = 0xa1dc_ab8c_47a9_cf11_8ee4_00c0_0c20_5365_u128.to_be_bytes();

    let file = File::open(directory.join(ORIGINAL)).await?;
    let size = file.metadata().await?.len();
    let mut start = Vec::new();
    file.take(64 << 10).read_to_end(&mut start).await?;

    let stated_size = || {
        let mut objects = start.strip_prefix(&HEADER)?.windows(92);
        let properties = objects.find(|object| object.starts_with(&PROPERTIES))?;
        let is_broadcast = properties[88] & 1 == 1;
        let size = u64::from_le_bytes(*properties[40..].first_chunk()?);
        (!is_broadcast).then_some(size)
    };
    // Tolerate a file that is up to 2% short, because the index at its end is not needed.
    Ok(stated_size().is_some_and(|stated| size < stated - stated / 50))
}

fn number(value: &Value) -> Option<f64> {
    process::ratio(value.as_str()?)
}
