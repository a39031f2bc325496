//! Completes the manifests of ffmpeg, which lack the subtitles, and in HLS also the languages.

use std::io;
use std::path::Path;

use tokio::fs;

use crate::media::{self, DASH, HLS, Media, Version};

pub(super) const AUDIO_KBIT: u32 = 96;

/// Returns the length of a playlist.
pub(super) fn seconds(playlist: &str) -> f64 {
    let segments = playlist.lines().filter_map(|line| line.strip_prefix("#EXTINF:"));
    segments.filter_map(|seconds| seconds.trim_end_matches(',').parse::<f64>().ok()).sum()
}

pub(super) async fn write(folder: &Path, media: &Media) -> io::Result<()> {
    let dash = fs::read_to_string(folder.join(DASH)).await?;
    let codecs: Vec<_> =
        dash.split(" codecs=\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    let audio: Vec<_> = media.audio.iter().enumerate().collect();

    let mut files = vec![
        (HLS.to_owned(), master(media, &codecs, &audio, &media.subtitles)),
        (DASH.to_owned(), with_subtitles(&dash, media)),
    ];
    // The player of Chromium cannot change the language, so the page loads a playlist with only one.
    for track in 0..audio.len().max(1) {
        let only = audio.get(track..=track).unwrap_or_default();
        files.push((format!("master-{track}.m3u8"), master(media, &codecs, only, &[])));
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

/// Returns the main playlist of HLS. Players begin with its first version, which is the smallest.
fn master(media: &Media, codecs: &[&str], audio: &[(usize, &String)], texts: &[String]) -> String {
    let mut lines =
        ["#EXTM3U", "#EXT-X-VERSION:7", "#EXT-X-INDEPENDENT-SEGMENTS"].map(String::from).to_vec();
    for &(track, language) in audio {
        let playlist = media::playlist(media.versions.len() + track);
        lines.push(rendition("AUDIO", track, language, track == audio[0].0, &playlist));
    }
    for (track, language) in texts.iter().enumerate() {
        lines.push(rendition("SUBTITLES", track, language, false, &subtitle_playlist(track)));
    }
    let (audio_kbit, audio_codec, audio_group) = match audio {
        [] => (0, "", ""),
        _ => (AUDIO_KBIT, ",mp4a.40.2", r#",AUDIO="AUDIO""#),
    };
    let text_group = if texts.is_empty() { "" } else { r#",SUBTITLES="SUBTITLES""# };
    for (at, (Version { width, height, kbit }, codec)) in
        media.versions.iter().zip(codecs).enumerate()
    {
        let bits = 1000 * (kbit + audio_kbit);
        lines.push(format!(
            "#EXT-X-STREAM-INF:BANDWIDTH={bits},RESOLUTION={width}x{height},\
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
