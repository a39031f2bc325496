//! The blocked texts. Only their hashes and lengths are known, so a block does not keep the secret that it hides.

use std::collections::HashSet;

use crate::key::Key;
use crate::text::Form;

/// The hash of the [form](Form) of a text, and the length of the form.
pub(crate) type Block = (i64, i64);

pub(crate) fn block(key: &Key, text: &str) -> Block {
    let letters = Form::of(text).letters;
    (key.hash(&letters), letters.len().try_into().unwrap_or(i64::MAX))
}

pub(crate) struct Blocks {
    key: Key,
    hashes: HashSet<i64>,
    /// Parts of a phrase with other lengths need no hash.
    lengths: HashSet<usize>,
}

impl Blocks {
    pub(crate) fn new(key: Key, blocks: Vec<Block>) -> Self {
        let blocks = blocks.into_iter().map(|(hash, len)| (hash, len.cast_unsigned() as usize));
        let (hashes, lengths) = blocks.unzip();
        Self { key, hashes, lengths }
    }

    pub(crate) fn len(&self) -> usize {
        self.hashes.len()
    }

    /// Returns whether a word of the phrase is blocked, or several words that follow each other.
    pub(crate) fn hides(&self, phrase: &str) -> bool {
        if self.hashes.is_empty() {
            return false;
        }
        let Form { letters, borders } = Form::of(phrase);
        let is_blocked = |part: &str| {
            self.lengths.contains(&part.len()) && self.hashes.contains(&self.key.hash(part))
        };
        let mut starts = borders.iter().enumerate();
        starts.any(|(at, &start)| {
            borders[at + 1..].iter().any(|&end| is_blocked(&letters[start..end]))
        })
    }
}
