//! Reads the boxes of which HEIC, AVIF, MP4, and MOV files consist (ISO/IEC 14496-12).

use std::ops::Range;

use super::{MediaError, Result, take, take_number};

/// The maximum length of each list of boxes or ranges. An hour of video with sound has about
/// 300,000 samples.
const MAX_LIST_LENGTH: usize = 1_000_000;

pub(super) type Kind = [u8; 4];

/// A box, or a whole file.
#[derive(Clone, Copy)]
pub(super) struct Part<'a> {
    pub(super) kind: Kind,
    /// The offset of the box in the file.
    pub(super) start: usize,
    /// The offset of the next box.
    pub(super) end: usize,
    pub(super) content: &'a [u8],
}

impl<'a> Part<'a> {
    pub(super) fn file(content: &'a [u8]) -> Self {
        Self { kind: *b"file", start: 0, end: content.len(), content }
    }

    /// Returns the place of the content in the file.
    pub(super) fn range(self) -> Range<usize> {
        self.end - self.content.len()..self.end
    }

    /// Returns the box without its first `count` bytes of content.
    pub(super) fn skip(mut self, count: usize) -> Result<Self> {
        take(&mut self.content, count)?;
        Ok(self)
    }

    /// Removes the first box from the content, and returns it.
    pub(super) fn take_child(&mut self) -> Result<Self> {
        let mut rest = self.content;
        let size = take_number(&mut rest, 4)?;
        let kind = take(&mut rest, 4)?.try_into().map_err(|_| MediaError::Damaged)?;
        let size = match size {
            0 => self.content.len(),
            1 => take_number(&mut rest, 8)?,
            _ => size,
        };

        let header_size = self.content.len() - rest.len();
        let content = take(&mut rest, size.checked_sub(header_size).ok_or(MediaError::Damaged)?)?;
        let start = self.range().start;
        self.content = rest;
        Ok(Self { kind, start, end: start + size, content })
    }

    pub(super) fn children(mut self) -> Result<Vec<Self>> {
        let mut children = Vec::new();
        // QuickTime may end a list of boxes with four zeros.
        while !matches!(self.content, [] | [0, 0, 0, 0]) {
            push(&mut children, self.take_child()?)?;
        }
        Ok(children)
    }

    /// Returns the child of this kind. Fails if there are two, because readers disagree on which
    /// one counts.
    pub(super) fn optional(self, kind: &[u8]) -> Result<Option<Self>> {
        let mut found = self.children()?.into_iter().filter(|child| child.kind == kind);
        match (found.next(), found.next()) {
            (child, None) => Ok(child),
            _ => Err(MediaError::Damaged),
        }
    }

    /// Like [`optional`](Self::optional), but fails if there is no such child.
    pub(super) fn child(self, kind: &[u8]) -> Result<Self> {
        self.optional(kind)?.ok_or(MediaError::Damaged)
    }
}

/// Appends an item to a list, unless the list is full.
pub(super) fn push<T>(list: &mut Vec<T>, item: T) -> Result<()> {
    if list.len() == MAX_LIST_LENGTH {
        return Err(MediaError::TooManyParts);
    }
    list.push(item);
    Ok(())
}
