//! Cleans HEIC, AVIF, MP4, and MOV files, which are trees of [boxes](super::boxes).
//!
//! Their tables refer to the pixels by offsets in the file. Removing bytes would make these offsets
//! wrong, so the metadata is overwritten with zeros instead. That includes all data that no picture
//! and no track of video or sound refers to, because an iPhone leaves copies of the location
//! between the frames, and action cameras record whole tracks of locations.
//!
//! The file is first read into a [`Plan`], and changes only if no byte is both needed and private.

use std::ops::Range;

use bytes::Bytes;

use super::boxes::{Kind, Part, push};
use super::tracks::{self, Tracks};
use super::{MediaError, Result, find, fragments, heif};

/// The type of box that readers skip. They also skip an item of this type, which they do not know.
pub(super) const FREE: Kind = *b"free";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Content {
    /// The `meta` box describes the images.
    Picture,
    /// The `meta` box has only metadata.
    Video,
}

/// What happens to the bytes of a file.
#[derive(Default)]
pub(super) struct Plan {
    /// The pixels and the sound.
    needed: Vec<Range<usize>>,
    /// The data of the items that hold metadata.
    private: Vec<Range<usize>>,
    /// The content of the boxes that hold data, of which only the needed ranges are kept.
    data: Vec<Range<usize>>,
    /// The content of the boxes and fields that are not kept.
    erased: Vec<Range<usize>>,
    /// The offsets of the types that become [`FREE`].
    freed: Vec<usize>,
}

pub(super) fn clean(mut file: Vec<u8>, content: Content) -> Result<Bytes> {
    let root = Part::file(&file[..length_without_trailer(&file, content)?]);
    let mut plan = Plan::default();

    let tracks = match root.optional(b"moov")? {
        Some(movie) => tracks::read(movie, &mut plan)?,
        None => Tracks::new(),
    };
    for part in root.children()? {
        match &part.kind {
            _ if !is_needed(part.kind, content) => plan.erase(part)?,
            b"meta" => heif::read(part, root, &mut plan)?,
            b"moof" => fragments::read(part, &tracks, &mut plan)?,
            b"mdat" => plan.add_data(part)?,
            _ => {}
        }
    }

    file.truncate(root.end);
    plan.apply(&mut file)?;
    Ok(file.into())
}

/// Returns whether a box at the top of a file is kept.
fn is_needed(kind: Kind, content: Content) -> bool {
    match &kind {
        b"meta" => content == Content::Picture,
        b"ftyp" | b"moov" | b"mdat" | b"moof" | b"styp" | b"sidx" | b"mfra" => true,
        _ => false,
    }
}

/// Returns the end of the last box that is kept. What phones append is not always a box, and can be
/// another file. If this leaves out a part of the picture, the plan fails later.
fn length_without_trailer(file: &[u8], content: Content) -> Result<usize> {
    let mut rest = Part::file(file);
    let mut length = 0;
    let mut has_tables = false;
    let mut has_fragments = false;

    while let Ok(part) = rest.take_child()
        && !(has_tables && part.kind == *b"ftyp")
    {
        has_tables |= matches!(&part.kind, b"meta" | b"moov");
        has_fragments |= part.kind == *b"moof";
        if is_needed(part.kind, content) {
            length = part.end;
        }
    }

    // No table lists the fragments, so the plan would not miss those behind a damaged box.
    if has_fragments && find(&file[length..], b"mdat").is_some() {
        return Err(MediaError::Damaged);
    }
    Ok(length)
}

impl Plan {
    /// Keeps `length` bytes of pixels or sound, and returns their end.
    pub(super) fn keep(&mut self, start: usize, length: usize) -> Result<usize> {
        let end = start.checked_add(length).ok_or(MediaError::Damaged)?;
        if length > 0 {
            push(&mut self.needed, start..end)?;
        }
        Ok(end)
    }

    /// Makes sure that `length` bytes of metadata do not survive.
    pub(super) fn remove(&mut self, start: usize, length: usize) -> Result<()> {
        push(&mut self.private, start..start.saturating_add(length))
    }

    /// Adds a box in which the needed ranges can lie.
    pub(super) fn add_data(&mut self, part: Part<'_>) -> Result<()> {
        push(&mut self.data, part.range())
    }

    /// Overwrites a box's content, and makes readers skip the box.
    pub(super) fn erase(&mut self, part: Part<'_>) -> Result<()> {
        self.free(part.start + 4)?;
        push(&mut self.erased, part.range())
    }

    /// Overwrites a range of a box's content, as far as the box has it.
    pub(super) fn erase_fields(&mut self, part: Part<'_>, fields: Range<usize>) -> Result<()> {
        let offset = |position: usize| (part.range().start + position).min(part.end);
        push(&mut self.erased, offset(fields.start)..offset(fields.end))
    }

    /// Erases the children of `parent`, except for those of these kinds.
    pub(super) fn erase_others(&mut self, parent: Part<'_>, kept: &[&Kind]) -> Result<()> {
        let mut others = parent.children()?.into_iter().filter(|it| !kept.contains(&&it.kind));
        others.try_for_each(|child| self.erase(child))
    }

    /// Replaces the type of a box or an item at this offset with [`FREE`].
    pub(super) fn free(&mut self, offset: usize) -> Result<()> {
        push(&mut self.freed, offset)
    }

    fn apply(self, file: &mut [u8]) -> Result<()> {
        let needed = merged(self.needed);
        let data = merged(self.data);
        // Boxes do not overlap, so whatever lies in a box of data is safe from the other changes.
        if needed.is_empty() || !needed.iter().all(|range| covers(&data, range)) {
            return Err(MediaError::Damaged);
        }

        let mut zeroed = self.erased;
        let mut needed = needed.into_iter().peekable();
        for Range { mut start, end } in data {
            while let Some(kept) = needed.next_if(|kept| kept.end <= end) {
                zeroed.push(start..kept.start);
                start = kept.end;
            }
            zeroed.push(start..end);
        }
        let zeroed = merged(zeroed);

        let survives = |range: Range<usize>| {
            let range = range.start..range.end.min(file.len());
            !range.is_empty() && !covers(&zeroed, &range)
        };
        if self.private.into_iter().any(survives) {
            return Err(MediaError::Damaged);
        }

        for range in zeroed {
            file[range].fill(0);
        }
        for offset in self.freed {
            file[offset..][..FREE.len()].copy_from_slice(&FREE);
        }
        Ok(())
    }
}

/// Sorts ranges, and joins those that touch or overlap.
fn merged(mut ranges: Vec<Range<usize>>) -> Vec<Range<usize>> {
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|next, previous| {
        let is_joined = next.start <= previous.end;
        if is_joined {
            previous.end = previous.end.max(next.end);
        }
        is_joined
    });
    ranges
}

/// Returns whether one of the [`merged`] ranges contains all of `inner`.
fn covers(ranges: &[Range<usize>], inner: &Range<usize>) -> bool {
    let earlier = &ranges[..ranges.partition_point(|range| range.start <= inner.start)];
    earlier.last().is_some_and(|range| inner.end <= range.end)
}
