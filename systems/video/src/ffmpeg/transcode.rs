//! Runs ffmpeg to convert an uploaded video into all renditions (quality levels) and tracks in one
//! pass. The thumbnails are then taken from the smallest rendition.

use std::path::Path;

use tokio::fs;
use tokio::sync::watch;

use super::process::{Limits, ORIGINAL, THREADS};
use super::source::{Source, Track};
use super::{filters, manifests, process, renditions, subtitles};
use crate::error::Failure;
use crate::media::{self, DASH, Media, PLAIN, Rendition};

/// The duration of a segment. It is short, because players need a whole segment before they can
/// start or switch renditions.
const SEGMENT_SECONDS: f64 = 2.0;

/// The minimum duration of the last segment. A shorter remainder is merged into the previous
/// segment, because hls.js never reaches the end if the last segment is tiny.
const MIN_LAST_SEGMENT_SECONDS: f64 = 0.9;

/// The maximum duration of an audio segment. ffmpeg cuts the audio wherever it cuts the video, and
/// also whenever an audio segment reaches this duration. No video segment is this long, so the
/// audio gets no extra cuts that could leave a tiny last segment.
const MAX_AUDIO_SEGMENT_SECONDS: f64 = 2.0 * SEGMENT_SECONDS;

const THUMBNAIL_SECONDS: u32 = 10;
const THUMBNAIL_FRAME: (f64, f64) = (320.0, 180.0);

/// The maximum size of a subtitle track, in bytes. A long movie has about 200 kB.
const MAX_SUBTITLES: u64 = 10_000_000;

pub(crate) async fn transcode(
    directory: &Path,
    source: &Source,
    limits: Limits,
    percent: &watch::Sender<u16>,
) -> Result<Media, Failure> {
    let renditions = source.renditions();
    let command = command(source, &renditions);
    let arguments: Vec<_> = command.iter().map(String::as_str).collect();

    let report = |line: &str| {
        let micros = line.strip_prefix("out_time_us=").and_then(|done| done.parse::<f64>().ok());
        if let Some(micros) = micros {
            #[allow(clippy::cast_sign_loss)]
            percent.send_replace((micros / 1e4 / source.seconds).clamp(0.0, 99.0) as u16);
        }
    };

    let outcome = process::run("ffmpeg", directory, ORIGINAL, &arguments, limits, report).await?;
    outcome.check("transcode")?;

    let playlist = fs::read_to_string(directory.join(media::playlist(0))).await.unwrap_or_default();
    let seconds: f64 = manifests::durations(&playlist).sum();
    if seconds <= 0.0 {
        return Err(Failure::file("The file is damaged: none of its frames can be decoded."));
    }

    let (subtitles, warnings) = keep_readable_subtitles(directory, &source.subtitles).await?;
    let media = Media {
        seconds: (seconds * 1000.0).round() / 1000.0,
        renditions,
        audio: source.audio.iter().map(|track| track.language.clone()).collect(),
        subtitles,
        warnings,
        thumbnails: thumbnails(directory, source, limits).await?,
    };
    manifests::write(directory, &media).await?;
    Ok(media)
}

/// Deletes the subtitle files that are not UTF-8, and escapes and renumbers the others. Returns the
/// languages of those that remain, and a warning for each deleted one.
///
/// A file does not name its encoding, and the same bytes are valid in Western and Cyrillic ones, so
/// converting them could publish gibberish.
async fn keep_readable_subtitles(
    directory: &Path,
    tracks: &[Track],
) -> Result<(Vec<String>, Vec<String>), Failure> {
    let mut languages = Vec::new();
    let mut warnings = Vec::new();

    for (at, Track { language, codec, .. }) in tracks.iter().enumerate() {
        let file = directory.join(media::subtitles(at));
        if fs::metadata(&file).await?.len() > MAX_SUBTITLES {
            return Err(Failure::file(format!(
                "A subtitle track has more than {MAX_SUBTITLES} bytes."
            )));
        }

        let content = fs::read(&file).await?;
        fs::remove_file(file).await?;

        if let Ok(text) = str::from_utf8(&content) {
            let kept = directory.join(media::subtitles(languages.len()));
            fs::write(kept, subtitles::repair(text, codec)).await?;
            languages.push(language.clone());
        } else {
            warnings.push(format!(
                "Subtitle track {} is left out, because its text is not in UTF-8. Save the \
                 subtitles as UTF-8, add them to the video, and upload it again.",
                at + 1
            ));
        }
    }
    Ok((languages, warnings))
}

/// Writes the thumbnails, and returns how many there are. They are taken from the transcoded MP4
/// file (`PLAIN`), because the uploaded video's picture size can change midway, which would make
/// ffmpeg restart its filters and repeat thumbnails.
async fn thumbnails(directory: &Path, source: &Source, limits: Limits) -> Result<usize, Failure> {
    let size = renditions::fit(source.picture.width, source.picture.height, THUMBNAIL_FRAME);
    let filter = format!("fps=1/{THUMBNAIL_SECONDS}:round=up,{}", filters::scale(size));
    let names = media::thumbnail("%d");
    let line = format!(
        "-nostdin -filter_threads 1 -vf {filter} -threads 1 -q:v 6 -start_number 0 {names}"
    );

    let arguments: Vec<_> = line.split(' ').collect();
    let outcome = process::run("ffmpeg", directory, PLAIN, &arguments, limits, |_| {}).await?;
    if !outcome.is_success {
        return Err(format!("ffmpeg cannot write the thumbnails: {}", outcome.errors).into());
    }

    let mut count = 0;
    while fs::try_exists(directory.join(media::thumbnail(count))).await? {
        count += 1;
    }
    Ok(count)
}

fn command(source: &Source, renditions: &[Rendition]) -> Vec<String> {
    let mut outputs = vec![segments(source, renditions), plain(source, renditions[0])];
    for (number, track) in source.subtitles.iter().enumerate() {
        let encoder = subtitles::encoder(&track.codec);
        let file = media::subtitles(number);
        outputs.push(format!("-map 0:{} -c:s {encoder} {file}", track.stream));
    }

    // These options apply to every output. They strip the metadata, in which phones store the
    // location of the recording. Our filters pad the audio and video streams, so `-t` cuts them all
    // to the same duration.
    let each = format!("-map_metadata -1 -map_chapters -1 -t {:.6}", source.seconds);
    let outputs = outputs.join(&format!(" {each} "));
    let graph = filters::graph(source, renditions);
    let threads = format!("-filter_threads 1 -filter_complex_threads {THREADS}");
    let line =
        format!("-nostdin -progress pipe:1 {threads} -filter_complex {graph} {each} {outputs}");

    // Split the line into arguments. The value of `-adaptation_sets` is the only argument that must
    // contain spaces, so it was written with `|` in their place.
    line.split_whitespace().map(|word| word.replace('|', " ")).collect()
}

/// Returns ffmpeg's arguments for the segments that HLS and DASH share.
fn segments(source: &Source, renditions: &[Rendition]) -> String {
    let mut words = vec![codecs(source)];
    for (at, rendition) in renditions.iter().enumerate() {
        words.push(format!("-map [v{at}] {}", bit_rate(at, *rendition)));
    }

    let mut sets = vec!["id=0,streams=v".to_owned()];
    for (at, track) in source.audio.iter().enumerate() {
        let role = if at == 0 { "main" } else { "alternate" };
        let tag = format!("-metadata:s:a:{at}");
        words.push(audio(source, at, track));
        words.push(format!("{tag} language={} {tag} role={role}", track.language));

        let id = at + 1;
        let stream = renditions.len() + at;
        sets.push(format!("id={id},seg_duration={MAX_AUDIO_SEGMENT_SECONDS},streams={stream}"));
    }

    let [header, segment] = ["0", "$Number$"].map(|it| media::segment("$RepresentationID$", it));
    format!(
        "{} -f dash -hls_playlist 1 -seg_duration {SEGMENT_SECONDS} -adaptation_sets {} \
         -init_seg_name {header} -media_seg_name {segment} {DASH}",
        words.join(" "),
        sets.join("|")
    )
}

fn plain(source: &Source, rendition: Rendition) -> String {
    let audio = source.audio.first().map(|track| audio(source, 0, track));
    format!(
        "-map [plain] {} {} {} -movflags +faststart {PLAIN}",
        audio.unwrap_or_default(),
        codecs(source),
        bit_rate(0, rendition)
    )
}

fn audio(source: &Source, at: usize, track: &Track) -> String {
    format!("-map 0:{} -filter:a:{at} {}", track.stream, filters::audio(source, track))
}

fn codecs(source: &Source) -> String {
    // Force key frames at the same times in all renditions, so that players can switch between
    // them.
    let frames = (source.frame_rate * SEGMENT_SECONDS).ceil();
    let last_start = source.seconds - MIN_LAST_SEGMENT_SECONDS;
    let key_frames = format!("expr:not(mod(n,{frames}))*lte(t,{last_start:.3})");
    // Make the maximum key frame interval (`-g`) longer than a segment, so that the encoder adds no
    // key frames of its own.
    let max_interval = 2.0 * frames;

    format!(
        "-threads {THREADS} -c:v libx264 -preset veryfast -crf 25 -pix_fmt yuv420p \
         -force_key_frames {key_frames} -g {max_interval} -sc_threshold 0 -c:a aac -b:a 96k -ac 2"
    )
}

fn bit_rate(at: usize, Rendition { kbit, .. }: Rendition) -> String {
    // Set the H.264 level explicitly for tiny pictures. Otherwise, x264 would choose level 1b,
    // which dash.js cannot play in Chromium.
    let level = if kbit < 200 { format!("-level:v:{at} 3.0") } else { String::new() };
    // Start with the rate control buffer half full. A full buffer would make the first segment the
    // largest, and players download that whole segment before they start.
    let start = format!("-rc_init_occupancy:v:{at} {}k", kbit / 2);

    format!("-maxrate:v:{at} {kbit}k -bufsize:v:{at} {kbit}k {start} {level}")
}
