//! The filters that turn the picture of any original into progressive SDR frames at a constant rate.

use super::source::{Source, Transfer};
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
    filters.push(format!("fps={frame_rate}:start_time=0:eof_action=pass"));

    if let Some(transfer) = picture.hdr {
        filters.extend([scale(largest), tone_map(transfer)]);
    }

    // Players stall or end where the picture does, so its last frame stays until the longest stream ends.
    filters.push(format!("tpad=stop_mode=clone:stop_duration={seconds:.6}"));
    filters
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
