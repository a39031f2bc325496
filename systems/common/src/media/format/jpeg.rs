//! A JPEG file is a list of segments, with its metadata in comments and application segments.

use bytes::Bytes;
use img_parts::ImageEXIF;
use img_parts::jpeg::markers::{APP0, APP2, APP14, APP15, COM, EOI, RST0, SOF0, SOS};
use img_parts::jpeg::{Jpeg, JpegSegment};

use super::{MAX_PARTS, MediaError, Result, exif, take, take_number};

/// The length of a JFIF segment up to the size of its thumbnail.
const JFIF_LENGTH: usize = 12;

pub(super) fn clean(mut file: Vec<u8>) -> Result<Bytes> {
    clean_scans(&mut file)?;
    let mut jpeg = Jpeg::from_bytes(file.into())?;

    let exif = jpeg.exif().and_then(|exif| exif::for_viewers(&exif));
    let segments = std::mem::take(jpeg.segments_mut());
    *jpeg.segments_mut() = segments.into_iter().filter_map(needed_part).collect();
    jpeg.set_exif(exif);
    Ok(jpeg.encoder().bytes())
}

fn needed_part(segment: JpegSegment) -> Option<JpegSegment> {
    let contents = segment.contents();
    let is_needed = match segment.marker() {
        // This segment says that the components are YCbCr, and gives the shape of the pixels.
        APP0 if contents.starts_with(b"JFIF\0") => {
            let no_thumbnail = [0, 0];
            let contents = [contents.get(..JFIF_LENGTH)?, &no_thumbnail].concat();
            return Some(JpegSegment::new_with_contents(APP0, contents.into()));
        }
        APP2 => contents.starts_with(b"ICC_PROFILE\0"),
        // This segment says whether the components are RGB, YCbCr, or CMYK.
        APP14 => contents.starts_with(b"Adobe"),
        marker => !is_metadata(marker),
    };
    is_needed.then_some(segment)
}

fn is_metadata(marker: u8) -> bool {
    matches!(marker, APP0..=APP15 | COM)
}

/// Cuts off what follows the image, and overwrites any metadata between its scans. [`Jpeg`] cannot
/// do that, because it treats everything after the start of the first scan as one piece.
fn clean_scans(file: &mut Vec<u8>) -> Result<()> {
    let mut position = 0;
    let mut has_scan = false;

    for _ in 0..MAX_PARTS {
        let mut rest = &file[position..];
        // Some cameras omit the marker that ends the image, and browsers show their files.
        let marker = match next_marker(&mut rest) {
            None if has_scan => return Ok(()),
            marker => marker.ok_or(MediaError::Damaged)?,
        };
        if marker == EOI {
            file.truncate(file.len() - rest.len());
            return if has_scan { Ok(()) } else { Err(MediaError::Damaged) };
        }

        // The length includes its own two bytes.
        let length = take_number(&mut rest, 2)?.checked_sub(2).ok_or(MediaError::Damaged)?;
        take(&mut rest, length)?;
        position = file.len() - rest.len();

        if has_scan && is_metadata(marker) {
            file[position - length..position].fill(0);
        }
        has_scan |= marker == SOS;
    }
    Err(MediaError::TooManyParts)
}

/// Skips compressed data, and returns the next marker that begins a segment or ends the image.
fn next_marker(rest: &mut &[u8]) -> Option<u8> {
    // Reserved markers have no length for `Jpeg`, which must see the same segments.
    let is_marker = |pair: &[u8; 2]| matches!(pair, [0xff, SOF0..RST0 | EOI..=COM]);
    let skipped = rest.array_windows().position(is_marker)?;
    rest.split_off(..skipped + 2)?.last().copied()
}
