//! `WebM` and Matroska files are trees of elements (RFC 9559).
//!
//! A converter copies the location into the tags, and keeps a drone's subtitles. The index refers
//! to offsets in the file, so such an element becomes a `Void` element of the same size.

use std::collections::HashMap;
use std::ops::Range;

use bytes::Bytes;

use super::{MAX_PARTS, MediaError, Result, number_at, take, take_number};

const SEGMENT: usize = 0x1853_8067;
const SEEK_HEAD: usize = 0x114d_9b74;
const SEEK: usize = 0x4dbb;
const SEEK_ID: usize = 0x53ab;
const INFO: usize = 0x1549_a966;
const TRACKS: usize = 0x1654_ae6b;
const TRACK: usize = 0xae;
const TRACK_NUMBER: usize = 0xd7;
const TRACK_TYPE: usize = 0x83;
const TRACK_NAME: usize = 0x536e;
const CUES: usize = 0x1c53_bb6b;
const CLUSTER: usize = 0x1f43_b675;
const TIMESTAMP: usize = 0xe7;
const SIMPLE_BLOCK: usize = 0xa3;
const BLOCK_GROUP: usize = 0xa0;
const BLOCK: usize = 0xa1;
const CHECKSUM: usize = 0xbf;
const VOID: usize = 0xec;

/// The unit of time, the duration, and the two names of programs that the format requires.
const NEEDED_INFO: [usize; 4] = [0x2a_d7b1, 0x4489, 0x4d80, 0x5741];

/// The types of the tracks that are kept: video and sound.
const PLAYED: [usize; 2] = [1, 2];

struct Element {
    id: usize,
    start: usize,
    /// The content, as far as the parent has it.
    content: Range<usize>,
    size: Size,
}

#[derive(PartialEq)]
enum Size {
    Complete,
    /// The element is longer than its parent.
    CutOff,
    /// A recorder, such as that of a browser, writes an element before it knows the size.
    Unknown,
}

struct Cleaner {
    file: Vec<u8>,
    /// Whether the track with each number is kept.
    tracks: HashMap<usize, bool>,
    has_block: bool,
}

pub(super) fn clean(file: Vec<u8>) -> Result<Bytes> {
    let mut cleaner = Cleaner { file, tracks: HashMap::new(), has_block: false };
    let mut rest = 0..cleaner.file.len();
    let _header = cleaner.take_element(&mut rest)?;

    let segment = loop {
        let element = cleaner.take_element(&mut rest)?;
        if element.id == SEGMENT {
            break element;
        }
        cleaner.erase(&element)?;
    };

    let end = cleaner.clean_segment(segment.content)?;
    if !cleaner.has_block || has_cluster(&cleaner.file[end..]) {
        return Err(MediaError::Damaged);
    }
    cleaner.file.truncate(end);
    Ok(cleaner.file.into())
}

impl Cleaner {
    /// Cleans the segment, and returns where the file ends. Browsers play a recording that is cut
    /// off, so the last element may be incomplete.
    fn clean_segment(&mut self, mut rest: Range<usize>) -> Result<usize> {
        let mut cluster_end = 0;

        while !rest.is_empty() {
            let start = rest.start;
            let element = self.take_element(&mut rest);

            match element {
                // A cluster may have no size, so treat its children like those of the segment.
                Ok(cluster @ Element { id: CLUSTER, .. }) => {
                    rest.start = cluster.content.start;
                    if cluster.size == Size::Complete {
                        cluster_end = cluster.content.end;
                    }
                }
                Ok(element) if start < cluster_end && element.content.end > cluster_end => {
                    return Err(MediaError::Damaged);
                }
                Ok(element) if element.size == Size::Complete => self.clean(SEGMENT, &element)?,
                _ if start < cluster_end => return Err(MediaError::Damaged),
                Ok(block) if self.is_played(&block) == Ok(true) => self.has_block = true,
                _ => return Ok(start),
            }
        }
        Ok(rest.end)
    }

    fn clean(&mut self, parent: usize, element: &Element) -> Result<()> {
        let is_kept = match (parent, element.id) {
            (SEGMENT, SEEK_HEAD | INFO | TRACKS) => return self.clean_children(element),
            (TRACKS, TRACK) if self.add_track(element)? => return self.clean_children(element),
            (SEGMENT, SIMPLE_BLOCK | BLOCK_GROUP) => {
                let is_played = self.is_played(element)?;
                self.has_block |= is_played;
                is_played
            }
            (SEGMENT, CUES | TIMESTAMP) => true,
            (SEEK_HEAD, SEEK) => {
                matches!(self.number(element, SEEK_ID)?, SEEK_HEAD | INFO | TRACKS | CUES | CLUSTER)
            }
            (INFO, id) => NEEDED_INFO.contains(&id),
            (TRACK, id) => !matches!(id, TRACK_NAME | CHECKSUM | VOID),
            _ => false,
        };
        if is_kept { Ok(()) } else { self.erase(element) }
    }

    fn clean_children(&mut self, parent: &Element) -> Result<()> {
        let mut rest = parent.content.clone();
        while !rest.is_empty() {
            let child = self.take_element(&mut rest)?;
            if child.size != Size::Complete {
                return Err(MediaError::Damaged);
            }
            self.clean(parent.id, &child)?;
        }
        Ok(())
    }

    /// Remembers a track, and returns whether it is kept.
    fn add_track(&mut self, track: &Element) -> Result<bool> {
        if self.tracks.len() == MAX_PARTS {
            return Err(MediaError::TooManyParts);
        }

        let is_kept = PLAYED.contains(&self.number(track, TRACK_TYPE)?);
        if self.tracks.insert(self.number(track, TRACK_NUMBER)?, is_kept) == Some(!is_kept) {
            return Err(MediaError::Damaged);
        }
        Ok(is_kept)
    }

    /// Returns whether an element is a block of a track that is kept.
    fn is_played(&self, element: &Element) -> Result<bool> {
        let block = match element.id {
            SIMPLE_BLOCK => element.content.clone(),
            BLOCK_GROUP => self.child(element, BLOCK)?,
            _ => return Ok(false),
        };
        let (track, _) = take_size(&mut &self.file[block])?;
        self.tracks.get(&track).copied().ok_or(MediaError::Damaged)
    }

    /// Replaces an element with a `Void` element, unless a wrong size makes it cover frames.
    fn erase(&mut self, element: &Element) -> Result<()> {
        let bytes = &mut self.file[element.start..element.content.end];
        if has_cluster(bytes) {
            return Err(MediaError::Damaged);
        }

        let width = (bytes.len() - 1).min(8);
        let size = (bytes.len() - 1 - width) as u64 | 1 << (7 * width);
        bytes.fill(0);
        bytes[0] = VOID as u8;
        bytes[1..=width].copy_from_slice(&size.to_be_bytes()[8 - width..]);
        Ok(())
    }

    /// Returns the content of the first child with this id.
    fn child(&self, parent: &Element, id: usize) -> Result<Range<usize>> {
        let mut rest = parent.content.clone();
        loop {
            let child = self.take_element(&mut rest)?;
            if child.id == id {
                return Ok(child.content);
            }
        }
    }

    fn number(&self, parent: &Element, id: usize) -> Result<usize> {
        let content = self.child(parent, id)?;
        number_at(&self.file, content.start, content.len())
    }

    /// Removes an element from the front of `rest`, which is a range of the file.
    fn take_element(&self, rest: &mut Range<usize>) -> Result<Element> {
        let mut bytes = &self.file[rest.clone()];
        let id_width = width(bytes)?;
        let id = take_number(&mut bytes, id_width)?;
        let (length, is_unknown) = take_size(&mut bytes)?;

        let (length, size) = match length {
            _ if is_unknown => (bytes.len(), Size::Unknown),
            _ if length > bytes.len() => (bytes.len(), Size::CutOff),
            _ => (length, Size::Complete),
        };
        let start = rest.start;
        let content_start = rest.end - bytes.len();
        rest.start = content_start + length;
        Ok(Element { id, start, content: content_start..rest.start, size })
    }
}

/// Returns the width of the id or the size at the front of `bytes`, which its leading zeros tell.
fn width(bytes: &[u8]) -> Result<usize> {
    match bytes.first() {
        Some(first @ 1..) => Ok(first.leading_zeros() as usize + 1),
        _ => Err(MediaError::Damaged),
    }
}

/// Removes a size from the front of `rest`. Also returns whether the size is unknown.
fn take_size(rest: &mut &[u8]) -> Result<(usize, bool)> {
    let width = width(rest)?;
    let mask = (1_u64 << (7 * width)) - 1;
    let bytes = take(rest, width)?;

    let size = bytes.iter().fold(0, |size, byte| size << 8 | u64::from(*byte)) & mask;
    Ok((usize::try_from(size).unwrap_or(usize::MAX), size == mask))
}

/// Returns whether a cluster begins anywhere in `bytes`. Players search for the next one when they
/// meet damage, and so would show its frames.
fn has_cluster(bytes: &[u8]) -> bool {
    let id = (CLUSTER as u32).to_be_bytes();
    let has_child = |mut rest: &[u8]| {
        take_size(&mut rest).is_ok()
            && matches!(number_at(rest, 0, 1), Ok(TIMESTAMP | CHECKSUM | VOID))
    };
    let mut windows = bytes.array_windows().enumerate();
    windows.any(|(start, window)| *window == id && has_child(&bytes[start + id.len()..]))
}
