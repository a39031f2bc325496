//! A WebP file is a list of RIFF chunks.

use bytes::Bytes;
use img_parts::ImageEXIF;
use img_parts::riff::RiffContent;
use img_parts::webp::WebP;

use super::{MAX_PARTS, MediaError, Result, exif, take};

const PIXELS: [&[u8; 4]; 3] = [b"VP8 ", b"VP8L", b"ANMF"];

/// The chunks for the canvas, the color profile, the transparency, and the animation.
const OTHERS_NEEDED: [&[u8; 4]; 4] = [b"VP8X", b"ICCP", b"ALPH", b"ANIM"];

/// The bit in the first byte of the `VP8X` chunk that announces XMP data.
const XMP_FLAG: u8 = 0b100;

pub(super) fn clean(file: Bytes) -> Result<Bytes> {
    check_chunk_count(&file)?;
    let mut webp = WebP::from_bytes(file)?;
    if !PIXELS.iter().any(|id| webp.has_chunk(**id)) {
        return Err(MediaError::Damaged);
    }

    let exif = webp.exif().and_then(|exif| exif::for_viewers(&exif));
    let chunks = webp.chunks_mut();
    chunks.retain(|chunk| PIXELS.contains(&&chunk.id()) || OTHERS_NEEDED.contains(&&chunk.id()));

    if let Some(header) = chunks.iter_mut().find(|chunk| chunk.id() == *b"VP8X")
        && let RiffContent::Data(data) = header.content_mut()
        && let [flags, rest @ ..] = &data[..]
    {
        *data = [&[flags & !XMP_FLAG], rest].concat().into();
    }

    webp.set_exif(exif);
    Ok(webp.encoder().bytes())
}

/// Bounds the memory of [`WebP`], which needs several times the size of a file of empty chunks.
fn check_chunk_count(mut file: &[u8]) -> Result<()> {
    let (_, mut rest) = take_chunk(&mut file)?;
    take(&mut rest, b"WEBP".len())?;

    for _ in 0..MAX_PARTS {
        if rest.is_empty() {
            return Ok(());
        }

        // WebP has none of RIFF's nested lists, whose chunks would escape the count.
        let (id, content) = take_chunk(&mut rest)?;
        if matches!(id, b"RIFF" | b"LIST" | b"seqt") {
            return Err(MediaError::Damaged);
        }
        take(&mut rest, content.len() % 2)?;
    }
    Err(MediaError::TooManyParts)
}

/// Removes a chunk from the front of `rest`, and returns its id and its content.
fn take_chunk<'a>(rest: &mut &'a [u8]) -> Result<(&'a [u8], &'a [u8])> {
    let header = take(rest, 8)?;
    let length = u32::from_le_bytes([header[4], header[5], header[6], header[7]]);
    Ok((&header[..4], take(rest, length as usize)?))
}
