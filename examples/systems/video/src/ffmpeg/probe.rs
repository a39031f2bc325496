//! Finds out what an original contains, and refuses files that cannot become a video.

use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use super::failure::Failure;
use super::process::{self, Limits, MAX_PIXELS, ORIGINAL};

pub(super) const MAX_SECONDS: f64 = 4.0 * 3600.0;
const MAX_TRACKS: usize = 32;
const MAX_FRAME_RATE: f64 = 60.0;
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// The size of the longest description that is read. The tags of a file can have any size.
const MAX_OUTPUT: usize = 1 << 20;

const ENTRIES: &str = "format=duration:stream=index,codec_type,codec_name,width,height,\
    sample_aspect_ratio,r_frame_rate,avg_frame_rate,duration:stream_tags=language:\
    stream_disposition=attached_pic:stream_side_data=rotation";

/// Other subtitles are pictures.
const TEXT_CODECS: [&str; 6] = ["subrip", "ass", "ssa", "mov_text", "webvtt", "text"];

#[derive(Debug)]
pub(crate) struct Source {
    /// The index of the stream with the picture.
    pub(super) picture: u64,
    /// The size as viewers see it: upright, and with square pixels.
    pub(super) width: f64,
    pub(super) height: f64,
    pub(super) frame_rate: f64,
    /// Recordings of browsers do not state their length.
    pub(super) seconds: Option<f64>,
    pub(super) audio: Vec<Track>,
    pub(super) subtitles: Vec<Track>,
}

#[derive(Debug)]
pub(super) struct Track {
    pub(super) stream: u64,
    pub(super) language: String,
}

pub(crate) async fn probe(folder: &Path, memory: u64) -> Result<Source, Failure> {
    let limits = Limits { time: TIME_LIMIT, memory };
    let (arguments, mut output) = (["-of", "json", "-show_entries", ENTRIES], String::new());
    let outcome = process::run("ffprobe", folder, ORIGINAL, &arguments, limits, |line| {
        if output.len() < MAX_OUTPUT {
            output.push_str(line);
        }
    });
    let outcome = outcome.await?;
    match serde_json::from_str(&output) {
        Ok(description) if outcome.is_success => source(&description),
        _ if outcome.errors.contains("moov atom not found") => Err(incomplete()),
        _ => Err(Failure::file(
            "The file is not a video in one of these formats: MP4, MOV, MKV, WebM, AVI, MPEG, FLV, Ogg, WMV.",
        )),
    }
}

pub(super) fn incomplete() -> Failure {
    Failure::file("The file is incomplete or damaged: it ends too early.")
}

pub(super) fn too_long() -> Failure {
    Failure::file(format!("The video is too long: the limit is {} hours.", MAX_SECONDS / 3600.0))
}

fn source(description: &Value) -> Result<Source, Failure> {
    let streams = description["streams"].as_array().map_or(&[][..], Vec::as_slice);
    // A stream without a known codec cannot be decoded, such as the spatial audio of a phone.
    let of = |kind: &'static str| {
        streams.iter().filter(move |it| it["codec_type"] == kind && it["codec_name"].is_string())
    };
    let picture = of("video").find(|stream| stream["disposition"]["attached_pic"] != 1);
    let picture = picture.ok_or_else(|| Failure::file("The file contains no moving picture."))?;
    let (width, height) = size(picture).ok_or_else(|| {
        Failure::file(format!("The picture is unreadable, or has more than {MAX_PIXELS} pixels."))
    })?;
    let seconds = number(&picture["duration"]).or(number(&description["format"]["duration"]));
    if seconds.is_some_and(|seconds| seconds > MAX_SECONDS) {
        return Err(too_long());
    }
    let is_text = |stream: &&Value| TEXT_CODECS.iter().any(|codec| stream["codec_name"] == *codec);
    Ok(Source {
        picture: picture["index"].as_u64().unwrap_or(0),
        width,
        height,
        frame_rate: frame_rate(picture),
        seconds,
        audio: tracks(of("audio"), "audio")?,
        subtitles: tracks(of("subtitle").filter(is_text), "subtitle")?,
    })
}

fn size(picture: &Value) -> Option<(f64, f64)> {
    let (width, height) = (picture["width"].as_f64()?, picture["height"].as_f64()?);
    if width < 1.0 || height < 1.0 || width * height > MAX_PIXELS as f64 {
        return None;
    }
    // Squeezes one side instead of stretching the other, which would invent pixels.
    let aspect = number(&picture["sample_aspect_ratio"]).unwrap_or(1.0);
    let (width, height) = (width * aspect.min(1.0), height / aspect.max(1.0));
    let mut side_data = picture["side_data_list"].as_array().into_iter().flatten();
    let rotation = side_data.find_map(|data| data["rotation"].as_i64()).unwrap_or(0);
    Some(if rotation.rem_euclid(180) == 90 { (height, width) } else { (width, height) })
}

/// Chooses a constant rate. With a variable one, the nominal rate can be in the thousands.
fn frame_rate(picture: &Value) -> f64 {
    let nominal = number(&picture["r_frame_rate"]).filter(|&rate| rate <= MAX_FRAME_RATE);
    let average = number(&picture["avg_frame_rate"]).unwrap_or(30.0).round();
    nominal.unwrap_or(average.clamp(24.0, MAX_FRAME_RATE)).max(1.0)
}

fn tracks<'a>(streams: impl Iterator<Item = &'a Value>, kind: &str) -> Result<Vec<Track>, Failure> {
    // The language becomes a part of arguments, playlists, and XML.
    let is_plain = |language: &&str| {
        (2..=12).contains(&language.len())
            && language.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let track = |stream: &Value| Track {
        stream: stream["index"].as_u64().unwrap_or(0),
        language: stream["tags"]["language"].as_str().filter(is_plain).unwrap_or("und").to_owned(),
    };
    let tracks: Vec<_> = streams.map(track).collect();
    if tracks.len() > MAX_TRACKS {
        return Err(Failure::file(format!("The file has more than {MAX_TRACKS} {kind} tracks.")));
    }
    Ok(tracks)
}

/// Reads a positive number from a text such as `1.5`, `30000/1001`, or `16:15`.
fn number(value: &Value) -> Option<f64> {
    let text = value.as_str()?;
    let (above, below) = text.split_once(['/', ':']).unwrap_or((text, "1"));
    let number = above.parse::<f64>().ok()? / below.parse::<f64>().ok()?;
    (number.is_finite() && number > 0.0).then_some(number)
}
