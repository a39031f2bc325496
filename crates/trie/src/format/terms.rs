//! The words of all strings, for searches in any order.
//!
//! Strings are numbered by their *position* in the order of results, best first. Each word has a
//! *posting list* with the positions of the strings that contain it, in ascending order, and each
//! string has a *forward list* of its words. The distinct words form an index of their own, in
//! which a word's weight is `u32::MAX` minus the position of its best string, and its payload is
//! the offset of its posting list (Gog, Pibiri and Venturini, "Efficient and effective query
//! auto-completion", 2020).

use std::cmp::Reverse;
use std::collections::HashMap;

use crate::error::BuildError;
use crate::fold::Fold;
use crate::format::bytes::{Packed, bit_width, put_varint, take_varint, u32_at};
use crate::format::header::{Header, Section, Sections};
use crate::format::strings::Ranks;
use crate::format::tree::Tree;
use crate::format::{stored, write};
use crate::words::{symbol_terms, words};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Vocabulary {
    Words,
    /// Also the [`symbol_terms`]. Only a `SearchBox` has them, so no saved index does.
    WordsAndSymbols,
}

pub(crate) fn write<'k>(
    string: impl Fn(u32) -> &'k [u8],
    fold: Fold,
    vocabulary: Vocabulary,
    sections: &mut Sections,
) -> Result<(), BuildError> {
    let count = sections.count;
    let codes = Packed::new(sections.get(Section::Codes), sections.code_width);
    let mut ranking: Vec<u32> = (0..count).collect();
    ranking.sort_by_key(|&rank| (Reverse(codes.get(rank)), rank));

    let keys = ranking.iter().zip(0..).map(|(&rank, position)| {
        let (key, _) = stored::split(fold, string(rank));
        (str::from_utf8(key).unwrap_or_default(), position)
    });
    let mut symbols = Vec::new();
    if vocabulary == Vocabulary::WordsAndSymbols {
        for (key, position) in keys.clone() {
            symbols.extend(symbol_terms(key).map(|term| (term, position)));
        }
    }
    let symbols = symbols.iter().map(|(term, position)| (term.as_str(), *position));
    let plain = keys.flat_map(|(key, position)| words(key).map(move |word| (word, position)));
    let (distinct, mut pairs) = rank_words(plain.chain(symbols));
    sections.word_count = pairs.len();
    pairs.dedup();

    let mut postings = Vec::new();
    let mut dictionary = Vec::with_capacity(distinct.len());
    for (word, list) in distinct.into_iter().zip(pairs.chunk_by(|a, b| a.0 == b.0)) {
        let (_, best) = list[0];
        dictionary.push((word.as_bytes(), u32::MAX - best, postings.len() as u64));
        put_list(&mut postings, list.iter().map(|&(_, position)| position));
    }
    let word = |id: u32| dictionary[id as usize];
    let words = write::index(
        dictionary.len() as u32,
        |id| word(id).0,
        |id| word(id).1.into(),
        |id| word(id).2,
    )?;

    pairs.sort_unstable_by_key(|&(word, position)| u64::from(position) << 32 | u64::from(word));
    let mut offsets = Vec::with_capacity(4 * count as usize);
    let mut forward = Vec::new();
    let mut rest = &pairs[..];
    for position in 0..count {
        let offset = u32::try_from(forward.len()).map_err(|_| BuildError::TooLarge)?;
        offsets.extend(offset.to_le_bytes());
        let (own, others) =
            rest.split_at(rest.iter().take_while(|pair| pair.1 == position).count());
        put_list(&mut forward, own.iter().map(|&(word, _)| word));
        rest = others;
    }

    let ranking = Packed::write(ranking.into_iter().map(u64::from), bit_width(count.into()));
    sections.set(Section::Words, words.join(Fold::NONE, false));
    sections.set(Section::Postings, postings);
    sections.set(Section::Ranking, ranking);
    sections.set(Section::ForwardOffsets, offsets);
    sections.set(Section::Forward, forward);
    Ok(())
}

/// Returns the distinct words in byte order, and the sorted `occurrences` with each word replaced
/// by its rank. Sorting them by their text would miss the CPU's cache in most comparisons.
fn rank_words<'w>(
    occurrences: impl Iterator<Item = (&'w str, u32)>,
) -> (Vec<&'w str>, Vec<(u32, u32)>) {
    let mut numbers = HashMap::new();
    let mut pairs = Vec::new();
    for (word, position) in occurrences {
        let next = numbers.len() as u32;
        pairs.push((*numbers.entry(word).or_insert(next), position));
    }

    let mut words: Vec<_> = numbers.into_iter().collect();
    words.sort_unstable();
    let mut ranks = vec![0; words.len()];
    for (&(_, number), rank) in words.iter().zip(0..) {
        ranks[number as usize] = rank;
    }

    for (word, _) in &mut pairs {
        *word = ranks[*word as usize];
    }
    pairs.sort_unstable_by_key(|&(word, position)| u64::from(word) << 32 | u64::from(position));
    (words.into_iter().map(|(word, _)| word).collect(), pairs)
}

/// Writes the length of a list and the differences between its increasing numbers.
fn put_list(to: &mut Vec<u8>, list: impl ExactSizeIterator<Item = u32>) {
    put_varint(to, list.len() as u64);
    let mut previous = 0;
    for number in list {
        put_varint(to, (number - previous).into());
        previous = number;
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms<'a> {
    pub(crate) words: Tree<'a>,
    /// Maps a string's position in the order of results (best first) to its rank in byte order.
    pub(crate) ranking: Packed<'a>,
    postings: &'a [u8],
    offsets: &'a [u8],
    forward: &'a [u8],
}

impl<'a> Terms<'a> {
    /// Finds the sections in `bytes`, which start with `header`. Returns `None` if the index was
    /// built without word search.
    pub(crate) fn new(header: &Header, bytes: &'a [u8]) -> Option<Self> {
        let words = Section::Words.of(bytes);
        Some(Self {
            words: Tree::new(&Header::open(words).ok()?, words),
            ranking: Packed::new(Section::Ranking.of(bytes), bit_width(header.count.into())),
            postings: Section::Postings.of(bytes),
            offsets: Section::ForwardOffsets.of(bytes),
            forward: Section::Forward.of(bytes),
        })
    }

    /// Returns the positions of the strings that contain `word`, in ascending order. Position 0 is
    /// the string with the highest weight.
    pub(crate) fn strings_with(&self, word: u32) -> List<'a> {
        List::new(self.postings, self.words.payloads.get(word))
    }

    /// Returns how many bytes the posting lists of `words` take, as an estimate of how common the
    /// words are. This takes constant time, because the lists are stored in the order of the words.
    pub(crate) fn postings_len(&self, words: Ranks) -> u64 {
        let end = if words.end < self.words.strings.count {
            self.words.payloads.get(words.end)
        } else {
            self.postings.len() as u64
        };
        end.saturating_sub(self.words.payloads.get(words.first))
    }

    /// Returns the words of the string at `position` in `ranking`, as their ranks in `words`.
    #[inline]
    pub(crate) fn words_of(&self, position: u64) -> List<'a> {
        let offset = u32_at(self.offsets, (position as usize).saturating_mul(4));
        List::new(self.forward, offset.into())
    }
}

#[derive(Clone, Debug)]
pub(crate) struct List<'a> {
    bytes: &'a [u8],
    pub(crate) left: u64,
    last: u64,
}

impl<'a> List<'a> {
    #[inline]
    fn new(bytes: &'a [u8], offset: u64) -> Self {
        let mut bytes = usize::try_from(offset).ok().and_then(|at| bytes.get(at..)).unwrap_or(&[]);
        let left = take_varint(&mut bytes).unwrap_or(0);
        Self { bytes, left, last: 0 }
    }
}

impl Iterator for List<'_> {
    type Item = u64;

    #[inline]
    fn next(&mut self) -> Option<u64> {
        self.left = self.left.checked_sub(1)?;
        self.last = self.last.saturating_add(take_varint(&mut self.bytes)?);
        Some(self.last)
    }
}
