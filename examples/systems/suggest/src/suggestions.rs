//! The suggestions in memory, from which all answers come.

use std::iter;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use common::Error;
use parking_lot::RwLock;
use serde_json::{Value, json};
use voussoir::trie::{DecayedWeight, Fuzzy, Hit, Hits, Index, Suggester, words};

use crate::blocks::Blocks;
use crate::index::{Indexes, decay, time};
use crate::spelling::correct;
use crate::text::{FOLD, MAX_LEN};

/// The number of suggestions in an answer.
const SUGGESTIONS: usize = 8;

/// If there are fewer suggestions, the person may have made a typing error.
const FEW: usize = 3;

/// The most phrases that an answer looks at. Until the next index, a blocked word may hide thousands.
const MAX_READ: usize = 200;

/// How much more popular the phrases are that this person has searched for, in percent.
const RECENT: u32 = 500;

/// The suggestions in memory.
pub(crate) struct Suggestions {
    phrases: Suggester<Vec<u8>, DecayedWeight>,
    words: Suggester<Vec<u8>, DecayedWeight>,
    blocks: RwLock<Arc<Blocks>>,
    /// The time of the index, in milliseconds since 1970. Until the next one, new searches count as made then.
    built_at: AtomicI64,
}

impl Suggestions {
    /// Creates an empty list.
    pub(crate) fn new(blocks: Blocks) -> Result<Self, Error> {
        Ok(Self {
            phrases: Suggester::new(Index::builder().fold(FOLD).build()?),
            words: Suggester::new(Index::builder().build()?),
            blocks: RwLock::new(Arc::new(blocks)),
            built_at: AtomicI64::new(0),
        })
    }

    /// Returns the best suggestions for what somebody has typed: phrases that begin with it, then phrases
    /// that contain its words, and if these are few, phrases that are similar. `recent` are earlier
    /// searches of this person.
    pub(crate) fn complete<T>(
        &self,
        typed: &str,
        recent: &[String],
        create: fn(Hit<'_, DecayedWeight>) -> T,
    ) -> Vec<T> {
        if typed.chars().count() > MAX_LEN {
            return Vec::new();
        }
        let recent: Vec<_> = recent.iter().map(|phrase| (phrase.as_str(), RECENT)).collect();
        let (typed, phrases, blocks) = (typed.trim_start(), self.phrases.reader(), self.blocks());
        // Starts the search only if it is necessary.
        let words = iter::once_with(|| phrases.search(typed).boost(&recent)).flatten();
        let found = best(phrases.complete(typed).boost(&recent).chain(words), &blocks);
        if found.len() >= FEW {
            return found.into_iter().map(create).collect();
        }
        let query = found.is_empty().then(|| correct(typed, &phrases, &self.words.reader()));
        let corrected =
            query.iter().flatten().flat_map(|query| phrases.search(query).boost(&recent));
        let similar = phrases.complete(typed).fuzzy(Fuzzy::auto()).boost(&recent);
        let all = found.into_iter().chain(corrected).chain(similar);
        best(all, &blocks).into_iter().map(create).collect()
    }

    /// Adds the part of each total that is new to the weight of its phrase. So no search counts twice.
    pub(crate) fn learn(
        &self,
        totals: impl IntoIterator<Item = (String, i64)>,
    ) -> Result<(), Error> {
        let now = self.built_at.load(Ordering::Relaxed);
        for (text, total) in totals {
            let total = total.cast_unsigned();
            let mut is_new = false;
            self.phrases.update_with_payload(&text, |old| {
                is_new = old.is_none();
                let (weight, known) = old.unwrap_or_default();
                let searches = total.saturating_sub(known) as f64;
                Some((decay().add(time(now), Some(weight), searches), total.max(known)))
            })?;

            if is_new {
                for word in words(&FOLD.fold(&text)) {
                    self.words.increase(word, decay().weight(time(now), total as f64))?;
                }
            }
        }
        Ok(())
    }

    /// Replaces all phrases. The new checkpoints discard those that were learned, because they may have been
    /// erased since.
    pub(crate) fn replace(&self, indexes: Indexes) -> Result<(), Error> {
        self.words.swap(indexes.words, self.words.checkpoint())?;
        self.phrases.swap(indexes.phrases, self.phrases.checkpoint())?;
        self.built_at.store(indexes.built_at, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the number of phrases that have changed since the last index.
    pub(crate) fn changes(&self) -> usize {
        self.phrases.reader().changes()
    }

    /// Returns whether a phrase is in the operator's list and has no searches yet.
    pub(crate) fn is_only_listed(&self, text: &str) -> bool {
        self.phrases.reader().get(text).is_some_and(|hit| hit.payload() == 0)
    }

    pub(crate) fn blocks(&self) -> Arc<Blocks> {
        Arc::clone(&self.blocks.read())
    }

    pub(crate) fn set_blocks(&self, blocks: Blocks) {
        *self.blocks.write() = Arc::new(blocks);
    }
}

/// Returns the first hits that may be shown.
fn best<'a>(
    hits: impl Iterator<Item = Hit<'a, DecayedWeight>>,
    blocks: &Blocks,
) -> Vec<Hit<'a, DecayedWeight>> {
    hits.take(MAX_READ).dedup().filter(|hit| !blocks.hides(&hit.key())).take(SUGGESTIONS).collect()
}

/// Returns a suggestion for the page, with the parts that match in the units of JavaScript's strings.
pub(crate) fn with_spans(hit: Hit<'_, DecayedWeight>) -> Value {
    let text = hit.display();
    let units = |at: usize| text[..at].encode_utf16().count();
    let spans = hit.spans().into_iter().map(|Range { start, end }| [units(start), units(end)]);
    json!({ "text": text, "spans": spans.collect::<Vec<_>>() })
}
