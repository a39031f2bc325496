//! The suggestions in memory, from which all answers come.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use parking_lot::RwLock;
use serde_json::{Value, json};
use service::{Error, jobs};
use voussoir::trie::{
    Blocklist, Decay, Duplicates, Fold, Fuzzy, Hit, Hits, Index, Nanos, Suggester,
};

use crate::store::{Popularity, TYPED};

/// The number of suggestions in an answer.
const SUGGESTIONS: usize = 8;

/// If there are fewer suggestions, the person may have made a typing error.
const FEW: usize = 3;

/// The time after which a search counts half.
const HALF_LIFE: Duration = Duration::from_secs(24 * 3600);

/// How much more popular the phrases are that this person has searched for, in percent.
const RECENT: u32 = 500;

/// The differences between strings that do not matter: case, accents, and width.
pub(crate) const FOLD: Fold = Fold::ALL;

/// The phrases that come with the program.
const WORDS: &str = include_str!("../words/words.tsv");

/// The suggestions in memory.
pub(crate) struct Suggestions {
    pub(crate) suggester: Suggester,
    blocked: RwLock<Blocklist>,
}

impl Suggestions {
    /// Creates an empty list.
    pub(crate) fn new() -> Result<Self, Error> {
        let suggester = Suggester::new(Index::builder().fold(FOLD).build()?).fuzzy(Fuzzy::auto());
        Ok(Self { suggester, blocked: RwLock::default() })
    }

    /// Replaces the blocked phrases.
    pub(crate) fn set_blocked(&self, phrases: Vec<String>) {
        *self.blocked.write() = Blocklist::new(FOLD, phrases);
    }

    /// Returns the best suggestions for what somebody has typed: phrases that begin with it, then phrases
    /// that contain its words, and if these are few, phrases that are similar. `recent` are earlier
    /// searches of this person.
    pub(crate) fn complete<T>(
        &self,
        typed: &str,
        recent: &[&str],
        create: impl Fn(Hit<'_>) -> T,
    ) -> Vec<T> {
        let recent: Vec<_> = recent.iter().map(|&phrase| (phrase, RECENT)).collect();
        let typed = typed.trim_start();
        let (reader, blocked) = (self.suggester.reader(), self.blocked.read());
        let exact = reader.complete(typed).fuzzy(Fuzzy::OFF).boost(&recent);
        // `flat_map` starts a search only if it is necessary.
        let words = typed.contains(char::is_alphanumeric).then_some(typed).into_iter();
        let words = words.flat_map(|typed| reader.search(typed).boost(&recent));
        let found = exact.chain(words).without(&blocked).dedup().take(SUGGESTIONS);
        let found: Vec<_> = found.collect();
        let similar = (found.len() < FEW).then_some(typed).into_iter();
        let similar = similar.flat_map(|typed| reader.complete(typed).boost(&recent));
        let all = found.into_iter().chain(similar.without(&blocked)).dedup();
        all.take(SUGGESTIONS).map(create).collect()
    }
}

/// Returns a suggestion for the page, with the parts that match in the units of JavaScript's strings.
pub(crate) fn with_spans(hit: Hit<'_>) -> Value {
    let text = hit.display();
    let units = |at: usize| text[..at].encode_utf16().count();
    let spans = hit.spans().into_iter().map(|Range { start, end }| [units(start), units(end)]);
    json!({ "text": text, "spans": spans.collect::<Vec<_>>() })
}

/// Builds an index from a list of phrases and from what people have searched for.
pub(crate) fn build(words: Option<&Path>, searches: Vec<Popularity>) -> Result<Index, Error> {
    let mut builder = Index::builder().fold(FOLD).terms(true).duplicates(Duplicates::Sum);
    let file = words.map(fs::read_to_string).transpose();
    let file = file.map_err(|error| format!("cannot read the file of `--words`: {error}"))?;
    for (number, line) in (1..).zip(file.as_deref().unwrap_or(WORDS).lines()) {
        let parts = line.rsplit_once('\t');
        let Some((phrase, Ok(popularity))) = parts.map(|(a, b)| (a, b.parse::<u64>())) else {
            let expected = "expected a phrase, a tab, and a number";
            return Err(format!("line {number} of `--words` is {line:?}: {expected}").into());
        };
        builder.add(phrase, popularity.saturating_mul(TYPED.cast_unsigned()))?;
    }
    let decay = Decay::half_life(HALF_LIFE)?;
    let now = Nanos::from_millis(jobs::now().cast_unsigned());
    for (text, at, weight) in searches {
        let weight = decay.weight_at(Nanos::from_secs(at), weight as f64);
        #[expect(clippy::cast_sign_loss, reason = "scores are not negative")]
        builder.add(&text, decay.score_at(now, weight) as u64)?;
    }
    Ok(builder.build()?)
}
