//! The formats of pictures and videos, and how each loses its metadata.
//!
//! Exif is only one of the places where cameras put a location. There are also XMP, IPTC, vendors'
//! own blocks, and whole tracks, and phones append videos and further photos to the file. So each
//! format has a list of the parts that are kept, which are those that a viewer needs: the pixels,
//! the sound, the colors, the orientation, and the timing. If a part that has to go overlaps one of
//! these, the file is refused. Nothing is decoded, so the quality stays the same, and time and
//! memory depend only on the size of the file.
//!
//! This module uses nothing else of the crate, so that the fuzz target can compile it alone.

mod boxes;
mod exif;
mod fragments;
mod gif;
mod heif;
mod iso;
mod jpeg;
mod png;
mod tracks;
mod webm;
mod webp;

use bytes::Bytes;

/// The number of bytes at the start of a file that show its format.
pub const SIGNATURE_LENGTH: usize = 35;

/// The maximum number of segments, chunks, or tracks in a file, for the formats in which each one
/// costs memory or time beyond its own bytes. It is enough for an animation of half an hour.
const MAX_PARTS: usize = 100_000;

/// The signatures of BMP and ICO files, which have no place for a location.
const PLAIN_SIGNATURES: [&[u8]; 2] = [b"BM", b"\0\0\x01\0"];

/// The signatures of formats that cannot be cleaned, each with its offset: TIFF, like most raw
/// photos, Canon's CR3, and the videos whose containers are also used for audio.
const REFUSED_SIGNATURES: [(usize, &[u8]); 5] =
    [(0, b"II*\0"), (0, b"MM\0*"), (4, b"ftypcrx "), (8, b"AVI LIST"), (28, b"\x80theora")];

/// A format from which metadata can be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// PNG, with or without animation.
    Png,
    /// JPEG.
    Jpeg,
    /// GIF.
    Gif,
    /// WebP.
    WebP,
    /// AVIF.
    Avif,
    /// HEIC, or a HEIF file whose signature does not name its codec.
    Heic,
    /// MOV.
    QuickTime,
    /// MP4, or one of its relatives, such as 3GP and M4A.
    Mp4,
    /// `WebM` or Matroska.
    WebM,
}

/// The reason why a picture or a video was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MediaError {
    /// The file has none of the [formats](Format), or a variant that cannot be cleaned.
    #[error("This picture or video has an unsupported format. Convert it to JPEG, PNG, or MP4.")]
    UnknownFormat,
    /// The file is cut off, or breaks the rules of its format.
    #[error("This picture or video is damaged or incomplete. Save it again, or choose another.")]
    Damaged,
    /// The file consists of too many parts.
    #[error("This picture or video has too many frames or other parts. Save a shorter one.")]
    TooManyParts,
}

type Result<T, E = MediaError> = std::result::Result<T, E>;

impl From<img_parts::Error> for MediaError {
    fn from(_: img_parts::Error) -> Self {
        Self::Damaged
    }
}

impl Format {
    /// All formats.
    pub const ALL: [Self; 9] = [
        Self::Png,
        Self::Jpeg,
        Self::Gif,
        Self::WebP,
        Self::Avif,
        Self::Heic,
        Self::QuickTime,
        Self::Mp4,
        Self::WebM,
    ];

    /// Returns the format of a file that begins with these bytes.
    pub fn detect(start: &[u8]) -> Option<Self> {
        match start {
            [0x89, b'P', b'N', b'G', ..] => Some(Self::Png),
            [0xff, 0xd8, 0xff, ..] => Some(Self::Jpeg),
            [b'G', b'I', b'F', b'8', ..] => Some(Self::Gif),
            [b'R', b'I', b'F', b'F', _, _, _, _, b'W', b'E', b'B', b'P', ..] => Some(Self::WebP),
            [0x1a, 0x45, 0xdf, 0xa3, ..] => Some(Self::WebM),
            [_, _, _, _, b'f', b't', b'y', b'p', brand @ ..] => match brand.first_chunk()? {
                b"avif" | b"avis" | b"avio" => Some(Self::Avif),
                [b'h', b'e', b'i' | b'v', _] | b"mif1" | b"mif2" | b"msf1" | b"miaf" => {
                    Some(Self::Heic)
                }
                b"qt  " => Some(Self::QuickTime),
                b"crx " => None,
                _ => Some(Self::Mp4),
            },
            // A MOV file needs no `ftyp` box, and the video of an iPhone's Live Photo has none.
            _ => matches!(start.get(4..8)?, b"wide" | b"free" | b"skip" | b"mdat" | b"moov")
                .then_some(Self::QuickTime),
        }
    }

    /// Returns the format of an upload that begins with `start`, or `None` if the upload can be
    /// stored as it is.
    ///
    /// # Errors
    ///
    /// Fails if the content or `media_type` shows a picture or a video that cannot be cleaned.
    pub fn of_upload(media_type: &str, start: &[u8]) -> Result<Option<Self>> {
        let format = Self::detect(start);

        let has = |(offset, mark): &(usize, &[u8])| {
            start.get(*offset..).is_some_and(|rest| rest.starts_with(mark))
        };
        let is_refused = REFUSED_SIGNATURES.iter().any(has);
        let is_announced = media_type.starts_with("image/") || media_type.starts_with("video/");
        let is_plain = PLAIN_SIGNATURES.iter().any(|plain| start.starts_with(plain));

        if format.is_none() && (is_refused || is_announced && !is_plain) {
            return Err(MediaError::UnknownFormat);
        }
        Ok(format)
    }

    /// Returns the media type, such as `image/png`.
    pub fn media_type(self) -> &'static str {
        match self {
            Self::Png => "image/png",
            Self::Jpeg => "image/jpeg",
            Self::Gif => "image/gif",
            Self::WebP => "image/webp",
            Self::Avif => "image/avif",
            Self::Heic => "image/heic",
            Self::QuickTime => "video/quicktime",
            Self::Mp4 => "video/mp4",
            Self::WebM => "video/webm",
        }
    }

    /// Returns a file of this format without its metadata. Cleaning the result again does not
    /// change it.
    ///
    /// # Errors
    ///
    /// Fails if the file is damaged, has too many parts, or is a variant that cannot be cleaned.
    pub fn clean(self, file: Vec<u8>) -> Result<Bytes> {
        match self {
            Self::Png => png::clean(file.into()),
            Self::Jpeg => jpeg::clean(file),
            Self::Gif => gif::clean(&file),
            Self::WebP => webp::clean(file.into()),
            Self::Avif | Self::Heic => iso::clean(file, iso::Content::Picture),
            Self::QuickTime | Self::Mp4 => iso::clean(file, iso::Content::Video),
            Self::WebM => webm::clean(file),
        }
    }
}

/// Removes `count` bytes from the front of `rest`, and returns them.
fn take<'a>(rest: &mut &'a [u8], count: usize) -> Result<&'a [u8]> {
    rest.split_off(..count).ok_or(MediaError::Damaged)
}

/// Removes a big-endian number of `width` bytes from the front of `rest`, and returns it.
fn take_number(rest: &mut &[u8], width: usize) -> Result<usize> {
    let append = |number: usize, byte: &u8| Some(number.checked_mul(256)? + usize::from(*byte));
    take(rest, width)?.iter().try_fold(0, append).ok_or(MediaError::Damaged)
}

/// Returns the big-endian number of `width` bytes at `offset`.
fn number_at(mut bytes: &[u8], offset: usize, width: usize) -> Result<usize> {
    take(&mut bytes, offset)?;
    take_number(&mut bytes, width)
}

/// Returns the first position at which `pattern` occurs in `bytes`.
fn find<const N: usize>(bytes: &[u8], pattern: &[u8; N]) -> Option<usize> {
    bytes.array_windows().position(|window| window == pattern)
}
