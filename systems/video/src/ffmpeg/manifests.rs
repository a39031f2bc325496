//! Completes the manifests that ffmpeg writes. They are missing the subtitles and the exact
//! duration, and for HLS also the languages.

use std::io;
use std::path::Path;

use tokio::fs;

use crate::media::{self, DASH, HLS, Media, Rendition};

/// A rendition, with the properties that are only known after it has been encoded.
struct Encoded<'a> {
    rendition: Rendition,
    codec: &'a str,
    /// The peak bit rate including audio, in bit/s.
    peak: u64,
}

/// Returns the duration of each segment of a playlist.
pub(super) fn durations(playlist: &str) -> impl Iterator<Item = f64> {
    let segments = playlist.lines().filter_map(|line| line.strip_prefix("#EXTINF:"));
    segments.filter_map(|seconds| seconds.trim_end_matches(',').parse().ok())
}

pub(super) async fn write(directory: &Path, media: &Media) -> io::Result<()> {
    let dash = fs::read_to_string(directory.join(DASH)).await?;
    let codecs = dash.split(" codecs=\"").skip(1).filter_map(|rest| rest.split('"').next());

    let mut sound = 0;
    for track in 0..media.audio.len() {
        sound = sound.max(peak(directory, media.renditions.len() + track).await?);
    }

    let mut renditions = Vec::new();
    for (&rendition, codec) in media.renditions.iter().zip(codecs) {
        let peak = sound + peak(directory, renditions.len()).await?;
        renditions.push(Encoded { rendition, codec, peak });
    }

    let audio: Vec<_> = media.audio.iter().enumerate().collect();
    let mut files = vec![
        (HLS.to_owned(), master(&renditions, &audio, &media.subtitles)),
        (DASH.to_owned(), with_subtitles(&with_duration(&dash, media.seconds), media)),
    ];

    // Also write a master playlist for each audio track. Chromium's player cannot switch languages,
    // so the web page loads a playlist that contains only the chosen track.
    for track in 0..audio.len().max(1) {
        let only = audio.get(track..=track).unwrap_or_default();
        files.push((format!("master-{track}.m3u8"), master(&renditions, only, &[])));
    }

    for track in 0..media.subtitles.len() {
        files
            .push((subtitle_playlist(track), one_segment(&media::subtitles(track), media.seconds)));
    }

    for (name, content) in files {
        fs::write(directory.join(name), content).await?;
    }
    Ok(())
}

/// Returns the peak bit rate of a stream's segments. It is measured, because a video with little
/// motion stays far below its allowed bit rate.
#[allow(clippy::cast_sign_loss)]
async fn peak(directory: &Path, stream: usize) -> io::Result<u64> {
    let playlist = fs::read_to_string(directory.join(media::playlist(stream))).await?;

    let mut peak = 0;
    for (number, seconds) in (1..).zip(durations(&playlist)) {
        let bytes = fs::metadata(directory.join(media::segment(stream, number))).await?.len();
        // Count each segment as at least a second long. The last segment can be a single key frame,
        // which would inflate the peak.
        peak = peak.max((8.0 * bytes as f64 / seconds.max(1.0)) as u64);
    }
    Ok(peak)
}

/// Returns the HLS master playlist. It lists the smallest rendition first, because players start
/// with the first one.
fn master(renditions: &[Encoded<'_>], audio: &[(usize, &String)], texts: &[String]) -> String {
    let mut lines = vec!["#EXTM3U\n#EXT-X-VERSION:7\n#EXT-X-INDEPENDENT-SEGMENTS".to_owned()];
    for &(track, language) in audio {
        let playlist = media::playlist(renditions.len() + track);
        lines.push(media_tag("AUDIO", track, language, track == audio[0].0, &playlist));
    }
    for (track, language) in texts.iter().enumerate() {
        lines.push(media_tag("SUBTITLES", track, language, false, &subtitle_playlist(track)));
    }

    let audio_codec = if audio.is_empty() { "" } else { ",mp4a.40.2" };
    let audio_group = if audio.is_empty() { "" } else { r#",AUDIO="AUDIO""# };
    let text_group = if texts.is_empty() { "" } else { r#",SUBTITLES="SUBTITLES""# };

    for (at, Encoded { rendition, codec, peak }) in renditions.iter().enumerate() {
        let Rendition { width, height, .. } = rendition;
        lines.push(format!(
            "#EXT-X-STREAM-INF:BANDWIDTH={peak},RESOLUTION={width}x{height},\
             CODECS=\"{codec}{audio_codec}\"{audio_group}{text_group}"
        ));
        lines.push(media::playlist(at));
    }

    lines.join("\n") + "\n"
}

fn media_tag(kind: &str, track: usize, language: &str, is_default: bool, playlist: &str) -> String {
    let number = track + 1;
    let default = if is_default { "YES" } else { "NO" };
    format!(
        "#EXT-X-MEDIA:TYPE={kind},GROUP-ID=\"{kind}\",NAME=\"{number}: {language}\",\
         LANGUAGE=\"{language}\",DEFAULT={default},URI=\"{playlist}\""
    )
}

fn subtitle_playlist(track: usize) -> String {
    format!("subtitles-{track}.m3u8")
}

fn one_segment(file: &str, seconds: f64) -> String {
    format!(
        "#EXTM3U\n#EXT-X-VERSION:3\n#EXT-X-TARGETDURATION:{}\n#EXT-X-PLAYLIST-TYPE:VOD\n\
         #EXTINF:{seconds:.3},\n{file}\n#EXT-X-ENDLIST\n",
        seconds.ceil()
    )
}

/// Replaces the duration in a DASH manifest with the exact one. ffmpeg rounds the duration down to
/// a tenth of a second. That cuts off the end of a video, and gives a single-frame video a duration
/// of zero.
fn with_duration(dash: &str, seconds: f64) -> String {
    const NAME: &str = "mediaPresentationDuration=\"";
    let replaced = dash.split_once(NAME).and_then(|(before, rest)| {
        let (_, after) = rest.split_once('"')?;
        Some(format!("{before}{NAME}PT{seconds:.3}S\"{after}"))
    });
    replaced.unwrap_or_else(|| dash.to_owned())
}

fn with_subtitles(dash: &str, media: &Media) -> String {
    let sets = media.subtitles.iter().enumerate().map(|(track, language)| {
        let id = 1 + media.audio.len() + track;
        let file = media::subtitles(track);
        format!(
            r#"	<AdaptationSet id="{id}" contentType="text" mimeType="text/vtt" lang="{language}">
			<Representation id="text{track}" bandwidth="256"><BaseURL>{file}</BaseURL></Representation>
		</AdaptationSet>
	"#
        )
    });
    dash.replace("</Period>", &(sets.collect::<String>() + "</Period>"))
}
