//! Design 6: a blocked phrase is stored as a hash and a length, so the list does not keep what it hides.
//!
//! Operators often block a name or a leaked secret. To check a phrase, a node hashes those of its parts that consist of
//! whole words and have the length of a blocked phrase.

use std::collections::HashSet;

use crate::db::state::Version;
use crate::secret::{Block, FormId, Secret};
use crate::text::{self, Form};

pub(crate) struct Blocklist {
    /// The list includes all commands up to this one.
    pub(crate) version: Version,
    secret: Secret,
    forms: HashSet<FormId>,
    lengths: HashSet<usize>,
}

impl Blocklist {
    pub(crate) fn new(secret: &Secret, version: Version, blocks: &[Block]) -> Self {
        let (forms, lengths) = blocks.iter().map(|block| (block.form, block.length)).unzip();
        Self { version, secret: secret.clone(), forms, lengths }
    }

    pub(crate) fn len(&self) -> usize {
        self.forms.len()
    }

    /// Returns whether a search may be stored and suggested.
    pub(crate) fn admits(&self, search: &str) -> bool {
        text::is_publishable(search) && !self.hides(search)
    }

    /// Returns whether a word of the phrase is blocked, or several words in a row.
    pub(crate) fn hides(&self, phrase: &str) -> bool {
        if self.forms.is_empty() {
            return false;
        }

        let Form { letters, borders } = Form::of(phrase);
        let is_blocked = |part: &str| {
            self.lengths.contains(&part.len()) && self.forms.contains(&self.secret.form(part))
        };
        borders.iter().enumerate().any(|(at, &start)| {
            borders[at + 1..].iter().any(|&end| is_blocked(&letters[start..end]))
        })
    }
}
