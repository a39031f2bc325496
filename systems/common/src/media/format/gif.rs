//! A GIF file is a list of frames and extensions, with its metadata in the extensions.

use bytes::Bytes;

use super::{MediaError, Result, find, take, take_number};

const EXTENSION: u8 = 0x21;
const FRAME: u8 = 0x2c;
const TRAILER: u8 = 0x3b;

/// How the extensions begin that hold a frame's delay and transparency, the number of loops, and
/// the color profile.
const NEEDED_EXTENSIONS: [&[u8]; 4] = [
    b"\x21\xf9",
    b"\x21\xff\x0bNETSCAPE2.0",
    b"\x21\xff\x0bANIMEXTS1.0",
    b"\x21\xff\x0bICCRGBG1012",
];

/// How the extension begins that precedes each frame of an animation.
const FRAME_CONTROL: &[u8; 3] = b"\x21\xf9\x04";

/// Browsers show a GIF that lacks its trailer, is cut off, or has stray bytes, so this takes them.
pub(super) fn clean(file: &[u8]) -> Result<Bytes> {
    let mut rest = file;
    let header = take(&mut rest, 13)?;
    let palette = take_palette(&mut rest, header[10])?;
    let mut cleaned = [header, palette].concat();
    let mut has_frame = false;

    loop {
        let block = rest;
        let is_needed = match rest.split_off_first() {
            Some(&EXTENSION) => {
                if take(&mut rest, 1).and_then(|_| skip_data(&mut rest)).is_err() {
                    break;
                }
                NEEDED_EXTENSIONS.iter().any(|start| block.starts_with(start))
            }
            Some(&FRAME) => {
                if skip_frame_header(&mut rest).is_err() {
                    break;
                }
                has_frame = true;

                // The file ends within the pixels, where a trailer would count as one of them.
                if skip_data(&mut rest).is_err() {
                    cleaned.extend_from_slice(block);
                    return Ok(cleaned.into());
                }
                true
            }
            Some(&TRAILER) | None => break,
            // Some viewers stop at a stray byte, and others skip it. A zero keeps both results.
            Some(0) => true,
            Some(_) => {
                let Some(skipped) = find(rest, FRAME_CONTROL) else { break };
                rest = &rest[skipped..];
                cleaned.push(0);
                false
            }
        };

        if is_needed {
            cleaned.extend_from_slice(&block[..block.len() - rest.len()]);
        }
    }

    cleaned.push(TRAILER);
    if has_frame { Ok(cleaned.into()) } else { Err(MediaError::Damaged) }
}

fn skip_frame_header(rest: &mut &[u8]) -> Result<()> {
    let descriptor = take(rest, 9)?;
    take_palette(rest, descriptor[8])?;
    let _code_size = take(rest, 1)?;
    Ok(())
}

/// Skips the data of a frame or an extension, a list of pieces that ends with an empty one.
fn skip_data(rest: &mut &[u8]) -> Result<()> {
    while let length @ 1.. = take_number(rest, 1)? {
        take(rest, length)?;
    }
    Ok(())
}

/// Removes the palette that `flags` announce from the front of `rest`, and returns it.
fn take_palette<'a>(rest: &mut &'a [u8], flags: u8) -> Result<&'a [u8]> {
    let colors = if flags & 0x80 == 0 { 0 } else { 2 << (flags & 7) };
    take(rest, 3 * colors)
}
