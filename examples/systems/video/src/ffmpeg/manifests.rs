//! Completes the manifests of ffmpeg, which lack the subtitles, and in HLS also the languages.

use std::io;
use std::path::Path;

use tokio::fs;

use crate::media::{self, DASH, HLS, Media, Version};

/// The facts about a version that only its segments reveal.
struct Encoded<'a> {
    version: Version,
    codec: &'a str,
    /// The highest rate with sound, in bit/s.
    peak: u64,
}

/// Returns the length of each segment of a playlist.
pub(super) fn lengths(playlist: &str) -> impl Iterator<Item = f64> {
    let segments = playlist.lines().filter_map(|line| line.strip_prefix("#EXTINF:"));
    segments.filter_map(|seconds| seconds.trim_end_matches(',').parse().ok())
}

pub(super) async fn write(folder: &Path, media: &Media) -> io::Result<()> {
    let dash = fs::read_to_string(folder.join(DASH)).await?;
    let codecs = dash.split(" codecs=\"").skip(1).filter_map(|rest| rest.split('"').next());
    let (mut sound, mut versions) = (0, Vec::new());
    for track in 0..media.audio.len() {
        sound = sound.max(peak(folder, media.versions.len() + track).await?);
    }
    for (&version, codec) in media.versions.iter().zip(codecs) {
        let peak = sound + peak(folder, versions.len()).await?;
        versions.push(Encoded { version, codec, peak });
    }

    let audio: Vec<_> = media.audio.iter().enumerate().collect();
    let mut files = vec![
        (HLS.to_owned(), master(&versions, &audio, &media.subtitles)),
        (DASH.to_owned(), with_subtitles(&dash, media)),
    ];
    // The player of Chromium cannot change the language, so the page loads a playlist with only one.
    for track in 0..audio.len().max(1) {
        let only = audio.get(track..=track).unwrap_or_default();
        files.push((format!("master-{track}.m3u8"), master(&versions, only, &[])));
    }
    for track in 0..media.subtitles.len() {
        files
            .push((subtitle_playlist(track), one_segment(&media::subtitles(track), media.seconds)));
    }
    for (name, content) in files {
        fs::write(folder.join(name), content).await?;
    }
    Ok(())
}

/// Returns the highest rate of a stream's segments. A calm video stays far below the rate that it may use.
#[allow(clippy::cast_sign_loss)]
async fn peak(folder: &Path, stream: usize) -> io::Result<u64> {
    let playlist = fs::read_to_string(folder.join(media::playlist(stream))).await?;
    let mut peak = 0;
    for (number, seconds) in (1..).zip(lengths(&playlist)) {
        let bytes = fs::metadata(folder.join(media::segment(stream, number))).await?.len();
        // The last segment can consist of one key frame.
        peak = peak.max((8.0 * bytes as f64 / seconds.max(1.0)) as u64);
    }
    Ok(peak)
}

/// Returns the main playlist of HLS. Players begin with its first version, which is the smallest.
fn master(versions: &[Encoded<'_>], audio: &[(usize, &String)], texts: &[String]) -> String {
    let mut lines = vec!["#EXTM3U\n#EXT-X-VERSION:7\n#EXT-X-INDEPENDENT-SEGMENTS".to_owned()];
    for &(track, language) in audio {
        let playlist = media::playlist(versions.len() + track);
        lines.push(rendition("AUDIO", track, language, track == audio[0].0, &playlist));
    }
    for (track, language) in texts.iter().enumerate() {
        lines.push(rendition("SUBTITLES", track, language, false, &subtitle_playlist(track)));
    }
    let (audio_codec, audio_group) =
        if audio.is_empty() { ("", "") } else { (",mp4a.40.2", r#",AUDIO="AUDIO""#) };
    let text_group = if texts.is_empty() { "" } else { r#",SUBTITLES="SUBTITLES""# };
    for (at, Encoded { version, codec, peak }) in versions.iter().enumerate() {
        let Version { width, height, .. } = version;
        lines.push(format!(
            "#EXT-X-STREAM-INF:BANDWIDTH={peak},RESOLUTION={width}x{height},\
             CODECS=\"{codec}{audio_codec}\"{audio_group}{text_group}"
        ));
        lines.push(media::playlist(at));
    }
    lines.join("\n") + "\n"
}

fn rendition(kind: &str, track: usize, language: &str, is_default: bool, playlist: &str) -> String {
    let (number, default) = (track + 1, if is_default { "YES" } else { "NO" });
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

fn with_subtitles(dash: &str, media: &Media) -> String {
    let sets = media.subtitles.iter().enumerate().map(|(track, language)| {
        let (id, file) = (1 + media.audio.len() + track, media::subtitles(track));
        format!(
            r#"	<AdaptationSet id="{id}" contentType="text" mimeType="text/vtt" lang="{language}">
			<Representation id="text{track}" bandwidth="256"><BaseURL>{file}</BaseURL></Representation>
		</AdaptationSet>
	"#
        )
    });
    dash.replace("</Period>", &(sets.collect::<String>() + "</Period>"))
}
