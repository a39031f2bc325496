//! A blocked phrase is stored as a hash and a length, so the blocklist does not contain the text
//! that it hides.
//!
//! This matters because operators often block a name or a leaked secret. To check a phrase, a node
//! hashes each sequence of consecutive words that has the same length as some blocked phrase.

use std::collections::HashSet;

use crate::db::state::Version;
use crate::secret::{Block, FormId, Secret};
use crate::text::{self, Form};

pub(crate) struct Blocklist {
    /// The database's `Version` that this list reflects. Operator commands increase that version.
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

    /// Returns whether the phrase contains a blocked word or a blocked sequence of words.
    pub(crate) fn hides(&self, phrase: &str) -> bool {
        !self.forms.is_empty() && Form::of_phrase(phrase).iter().any(|form| self.has_part_of(form))
    }

    fn has_part_of(&self, Form { letters, borders }: &Form) -> bool {
        let is_blocked = |part: &str| {
            self.lengths.contains(&part.len()) && self.forms.contains(&self.secret.form(part))
        };
        borders.iter().enumerate().any(|(at, &start)| {
            borders[at + 1..].iter().any(|&end| is_blocked(&letters[start..end]))
        })
    }
}
