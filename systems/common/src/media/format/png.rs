//! A PNG file is a list of chunks.

use bytes::{Buf, Bytes};
use img_parts::png::PngChunk;

use super::{MediaError, Result, exif};

const SIGNATURE: &[u8] = b"\x89PNG\r\n\x1a\n";

/// The chunks for the pixels, their colors and size, and the animation. `CgBI` marks Apple's own
/// order of colors.
const NEEDED: [&[u8; 4]; 19] = [
    b"IHDR", b"PLTE", b"IDAT", b"IEND", b"tRNS", b"CgBI", b"cHRM", b"gAMA", b"iCCP", b"sBIT",
    b"sRGB", b"cICP", b"mDCV", b"cLLI", b"bKGD", b"pHYs", b"acTL", b"fcTL", b"fdAT",
];

/// Reads one chunk at a time, because a list of all chunks can be larger than the file.
pub(super) fn clean(mut rest: Bytes) -> Result<Bytes> {
    if !rest.starts_with(SIGNATURE) {
        return Err(MediaError::Damaged);
    }
    rest.advance(SIGNATURE.len());

    let mut cleaned = SIGNATURE.to_vec();
    let mut has_pixels = false;

    loop {
        let chunk = PngChunk::from_bytes(&mut rest)?;
        let kind = chunk.kind();
        if let Some(kept) = needed_part(chunk) {
            kept.encoder().for_each(|piece| cleaned.extend_from_slice(&piece));
        }

        match &kind {
            b"IDAT" => has_pixels = true,
            b"IEND" if has_pixels => return Ok(cleaned.into()),
            _ => {}
        }
    }
}

fn needed_part(chunk: PngChunk) -> Option<PngChunk> {
    match &chunk.kind() {
        b"eXIf" => Some(PngChunk::new(*b"eXIf", exif::for_viewers(chunk.contents())?)),
        kind => NEEDED.contains(&kind).then_some(chunk),
    }
}
