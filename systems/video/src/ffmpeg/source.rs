//! The properties of an uploaded video file, and an estimate of the CPU time needed to transcode
//! it.

use serde::{Deserialize, Serialize};

use super::renditions;
use crate::media::Rendition;

/// The number of pixels that ffmpeg scales and encodes in one CPU second. It was measured on one
/// machine, with a noisy 720p video. That is good enough for ordering videos, where only the ratios
/// between their costs matter.
const PIXELS_PER_SECOND: f64 = 70e6;

/// The cost of decoding and of tone mapping a pixel, relative to encoding one.
const DECODING: f64 = 0.25;
const TONE_MAPPING: f64 = 4.0;

/// The minimum pixel count that the cost estimate assumes for a frame, because even a tiny frame
/// takes some CPU time.
const MIN_PIXELS: f64 = 10_000.0;

/// The CPU seconds that it takes to transcode one second of an audio track.
const AUDIO: f64 = 0.02;

/// The CPU seconds that it takes to store one second of one video or audio stream.
const STORING: f64 = 0.005;

/// The properties of an uploaded video file, as found by the `probe` module. They are stored in
/// queued jobs, so a new version of this type must still be able to read the old format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Source {
    pub(super) picture: Picture,
    /// The audio tracks, with the default track first.
    pub(super) audio: Vec<Track>,
    pub(super) subtitles: Vec<Track>,
    /// The duration of the longest stream, rounded to whole frames.
    pub(crate) seconds: f64,
    /// The constant frame rate of the output.
    pub(super) frame_rate: f64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Picture {
    pub(super) stream: u64,
    /// The time of the first key frame, in seconds.
    pub(super) start: f64,
    /// The size as viewers see it: upright, and with square pixels.
    pub(super) width: f64,
    pub(super) height: f64,
    /// The number of pixels in one frame of the uploaded file, before any scaling.
    pub(super) pixels: f64,
    /// The number of frames in the uploaded file.
    pub(super) frames: u64,
    /// Whether the container marks the stream as interlaced. Individual frames can also be marked.
    pub(super) is_interlaced: bool,
    /// The transfer function, if the picture has a high dynamic range.
    pub(super) hdr: Option<Transfer>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Transfer {
    /// Perceptual quantizer, as in HDR10.
    Pq,
    /// Hybrid log-gamma, which phones and broadcasters use.
    Hlg,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Track {
    pub(super) stream: u64,
    /// The time of the first packet, in seconds.
    pub(super) start: f64,
    pub(super) language: String,
    /// ffmpeg's name for the track's format, such as `webvtt`.
    #[serde(default)]
    pub(super) codec: String,
}

impl Source {
    pub(super) fn renditions(&self) -> Vec<Rendition> {
        renditions::choose(self.picture.width, self.picture.height)
    }

    /// Estimates the CPU seconds of the transcoding.
    #[allow(clippy::cast_sign_loss)]
    pub(crate) fn cost(&self) -> u32 {
        let Self { picture, audio, seconds, frame_rate, .. } = self;
        let renditions = self.renditions();
        let pixels = |it: &Rendition| f64::from(it.width * it.height).max(MIN_PIXELS);

        // Count the smallest rendition and the first audio track twice, because they are encoded
        // again for the MP4 file that browsers without HLS play.
        let mut per_frame: f64 = renditions.iter().chain(renditions.first()).map(pixels).sum();
        if picture.hdr.is_some() {
            per_frame += TONE_MAPPING * renditions.last().map_or(0.0, pixels);
        }
        let encoded = seconds * frame_rate * per_frame;
        let decoded = picture.frames as f64 * picture.pixels.max(MIN_PIXELS);

        let tracks = audio.len() + audio.len().min(1);
        let streams = renditions.len() + audio.len();
        let per_second = AUDIO * tracks as f64 + STORING * streams as f64;

        // The cast saturates, so a huge cost cannot wrap around.
        ((encoded + DECODING * decoded) / PIXELS_PER_SECOND + seconds * per_second).ceil() as u32
    }
}

#[cfg(test)]
impl Source {
    /// Returns the properties of a 16:9 video with one audio track.
    pub(crate) fn example(height: u32, frame_rate: u32, seconds: u32, is_hdr: bool) -> Self {
        let width = f64::from(height * 16 / 9);
        let height = f64::from(height);
        let picture = Picture {
            stream: 0,
            start: 0.0,
            width,
            height,
            pixels: width * height,
            frames: (frame_rate * seconds).into(),
            is_interlaced: false,
            hdr: is_hdr.then_some(Transfer::Hlg),
        };

        Self {
            picture,
            audio: vec![Track {
                stream: 1,
                start: 0.0,
                language: "und".into(),
                codec: "aac".into(),
            }],
            subtitles: Vec::new(),
            seconds: seconds.into(),
            frame_rate: frame_rate.into(),
        }
    }
}
