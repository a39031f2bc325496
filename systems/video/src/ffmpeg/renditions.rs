//! Chooses the sizes and bit rates of a video's renditions (the encoding ladder).

use crate::media::Rendition;

/// The bounding boxes of the renditions, as long and short side, for 360p, 720p, 1080p, and 4K.
const FRAMES: [(f64, f64); 4] =
    [(640.0, 360.0), (1280.0, 720.0), (1920.0, 1080.0), (3840.0, 2160.0)];

/// The bit rate of the 360p rendition, in kbit/s. Its first segment, including audio, takes about
/// 1.3 s to download at 1 Mbit/s.
const KBIT_OF_360P: f64 = 500.0;

/// Returns the renditions from 360p up to the size of the original, but at most 4K. An original
/// that is smaller than 360p gets a single rendition of about its own size.
pub(super) fn choose(width: f64, height: f64) -> Vec<Rendition> {
    let mut renditions: Vec<_> = FRAMES.map(|frame| fit(width, height, frame)).into();
    renditions.dedup_by_key(|rendition| (rendition.width, rendition.height));
    renditions
}

#[allow(clippy::cast_sign_loss)]
pub(super) fn fit(width: f64, height: f64, (long, short): (f64, f64)) -> Rendition {
    let scale = (long / width.max(height)).min(short / width.min(height)).min(1.0);

    // Round down to even numbers, which H.264 requires.
    let [width, height] = [width, height].map(|side| ((side * scale).round() as u32 & !1).max(2));

    // The bit rate grows more slowly than the area, because larger pictures need fewer bits per
    // pixel.
    let kbit = KBIT_OF_360P * (f64::from(width * height) / (640.0 * 360.0)).powf(0.85);
    Rendition { width, height, kbit: (kbit as u32).max(100) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renditions_range_from_360p_to_the_original_size_but_at_most_4k() {
        let sizes = |width, height| -> Vec<_> {
            choose(width, height).iter().map(|it| (it.width, it.height)).collect()
        };
        assert_eq!(sizes(7680.0, 4320.0), [(640, 360), (1280, 720), (1920, 1080), (3840, 2160)]);
        assert_eq!(sizes(1080.0, 1920.0), [(360, 640), (720, 1280), (1080, 1920)]);
        assert_eq!(sizes(1920.0, 800.0), [(640, 266), (1280, 532), (1920, 800)]);
        assert_eq!(sizes(641.0, 481.0), [(480, 360), (640, 480)]);
        assert_eq!(sizes(8000.0, 2.0), [(640, 2), (1280, 2), (1920, 2), (3840, 2)]);
    }
}
