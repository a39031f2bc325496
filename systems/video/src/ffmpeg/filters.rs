//! The filters that turn any original into progressive SDR frames at a constant rate, and audio
//! without gaps.

use super::source::{Source, Track, Transfer};
use crate::media::Rendition;

/// The minimum width and height, in pixels, that the deinterlacer can handle.
const MIN_INTERLACED_SIDE: f64 = 8.0;

/// Returns an ffmpeg filter graph with one output for each rendition (`[v0]`, `[v1]`, …). A further
/// output, `[plain]`, repeats the first rendition for the MP4 file that browsers without HLS play.
pub(super) fn graph(source: &Source, renditions: &[Rendition]) -> String {
    let mut branches = vec![format!("{}[plain]", scale(renditions[0]))];
    branches.extend(renditions.iter().enumerate().map(|(at, &it)| format!("{}[v{at}]", scale(it))));
    let inputs: Vec<_> = (0..branches.len()).map(|at| format!("[in{at}]")).collect();

    let mut filters = normalize(source, renditions[renditions.len() - 1]);
    filters.push(format!("split={}{}", inputs.len(), inputs.concat()));

    let mut chains = vec![format!("[0:{}]{}", source.picture.stream, filters.join(","))];
    chains.extend(inputs.into_iter().zip(branches).map(|(input, branch)| input + &branch));
    chains.join(";")
}

/// Returns the filters for an audio track. They fill gaps with silence, up to the end of the video,
/// because players stall at a gap.
pub(super) fn audio(source: &Source, track: &Track) -> String {
    format!(
        "asetpts={},aresample=48000:async=1:min_hard_comp=0.04,apad=whole_dur={:.6}",
        first_frame_at_zero(track.start + 0.5),
        source.seconds
    )
}

pub(super) fn scale(Rendition { width, height, .. }: Rendition) -> String {
    format!("scale={width}:{height},setsar=1")
}

fn normalize(source: &Source, largest: Rendition) -> Vec<String> {
    let Source { picture, frame_rate, seconds, .. } = source;
    let mut filters = Vec::new();

    // Deinterlace first, because scaling would mix the two fields. Add the filter even if the file
    // is not marked as interlaced, because a broadcast can become interlaced at any frame.
    if picture.width.min(picture.height) >= MIN_INTERLACED_SIDE {
        let frames = if picture.is_interlaced { "all" } else { "interlaced" };
        filters.push(format!("bwdif=mode=send_frame:deint={frames}"));
    }

    // Duplicate a lone frame, such as the cover of a song. It has no duration, so `fps` would drop
    // it.
    if picture.frames == 1 {
        filters.push("tpad=stop_mode=clone:stop=1".to_owned());
    }

    // Move the first frame to time 0 even if it comes up to 10 s after the first key frame, because
    // a decoder can need a few seconds until it has a whole picture.
    filters.push(format!("setpts={}", first_frame_at_zero(picture.start + 10.0)));
    filters.push(format!("fps={frame_rate}:eof_action=pass"));

    if let Some(transfer) = picture.hdr {
        filters.extend([scale(largest), tone_map(transfer)]);
    }

    // Repeat the last frame until the file's longest stream ends. Otherwise, if the audio is longer
    // than the picture, players would stall or stop where the picture ends.
    filters.push(format!("tpad=stop_mode=clone:stop_duration={seconds:.6}"));
    filters
}

/// Returns an ffmpeg expression that moves the first frame to time 0, unless its timestamp is
/// `latest` seconds or more. If a stream starts late, the next filter in the chain then fills the
/// gap between its first two frames.
///
/// The `start_time` and `first_pts` options look like a simpler way to do this. But ffmpeg rebuilds
/// its filters whenever a stream's frame size or audio channels change. With those options, each
/// rebuild would insert padding for all the time since 0.
fn first_frame_at_zero(latest: f64) -> String {
    format!("'if(eq(N,0)*lt(T,{latest:.3}),0,PTS)'")
}

/// Returns the filters that convert HDR in BT.2020 to BT.709. The Möbius curve compresses the
/// highlights, and leaves the other tones as they are.
fn tone_map(transfer: Transfer) -> String {
    let transfer = match transfer {
        Transfer::Pq => "smpte2084",
        Transfer::Hlg => "arib-std-b67",
    };

    [
        // Set all color properties explicitly, because some files specify only their transfer
        // function.
        &format!("setparams=color_trc={transfer}:color_primaries=bt2020:colorspace=bt2020nc"),
        "zscale=transfer=linear:npl=100,format=gbrpf32le,zscale=primaries=bt709",
        "tonemap=mobius:desat=0",
        "zscale=transfer=bt709:matrix=bt709:range=limited,format=yuv420p",
        // Remove the frames' side data. It includes HDR metadata (the brightness of the mastering
        // display), which would make players treat the result as HDR.
        "sidedata=mode=delete",
    ]
    .join(",")
}
