//! The filters that turn any original into progressive SDR frames at a constant rate, and audio without gaps.

use super::source::{Source, Track, Transfer};
use crate::media::Rendition;

/// The shortest side for which the deinterlacer works.
const MIN_INTERLACED_SIDE: f64 = 8.0;

/// Returns a graph with the outputs `[v0]`, `[v1]`, …, and `[plain]`.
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

/// Returns the filters of an audio track. Players wait at gaps, so silence fills them up to the end of the video.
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

    // It comes before any scaling, which would mix the fields. A broadcast can become interlaced at any frame.
    if picture.width.min(picture.height) >= MIN_INTERLACED_SIDE {
        let frames = if picture.is_interlaced { "all" } else { "interlaced" };
        filters.push(format!("bwdif=mode=send_frame:deint={frames}"));
    }

    // The cover of a song has no duration, so `fps` would drop it.
    if picture.frames == 1 {
        filters.push("tpad=stop_mode=clone:stop=1".to_owned());
    }

    // A decoder can need some seconds after a key frame until it has a whole picture.
    filters.push(format!("setpts={}", first_frame_at_zero(picture.start + 10.0)));
    filters.push(format!("fps={frame_rate}:eof_action=pass"));

    if let Some(transfer) = picture.hdr {
        filters.extend([scale(largest), tone_map(transfer)]);
    }

    // Players stall or end where the picture does, so its last frame stays until the longest stream ends.
    filters.push(format!("tpad=stop_mode=clone:stop_duration={seconds:.6}"));
    filters
}

/// Returns an expression that moves the first frame to time 0, if it comes before `latest` seconds. The next filter then
/// fills the time until a late stream begins.
///
/// The options `start_time` and `first_pts` seem to do the same. But ffmpeg rebuilds its filters whenever the size or the
/// channels of a stream change, and they would fill all the time since 0 again.
fn first_frame_at_zero(latest: f64) -> String {
    format!("'if(eq(N,0)*lt(T,{latest:.3}),0,PTS)'")
}

/// Converts BT.2020 with a high dynamic range to BT.709. The Möbius curve compresses highlights, and keeps other tones.
fn tone_map(transfer: Transfer) -> String {
    let transfer = match transfer {
        Transfer::Pq => "smpte2084",
        Transfer::Hlg => "arib-std-b67",
    };

    [
        // Some files name only their transfer function.
        &format!("setparams=color_trc={transfer}:color_primaries=bt2020:colorspace=bt2020nc"),
        "zscale=transfer=linear:npl=100,format=gbrpf32le,zscale=primaries=bt709",
        "tonemap=mobius:desat=0",
        "zscale=transfer=bt709:matrix=bt709:range=limited,format=yuv420p",
        // The brightness of the mastering display would make players treat the result as HDR.
        "sidedata=mode=delete",
    ]
    .join(",")
}
