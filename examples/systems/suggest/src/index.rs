//! Builds the indexes from the operator's list and from what people have searched for.

use std::fs;
use std::path::Path;
use std::time::Duration;

use common::Error;
use voussoir::trie::{Decay, DecayedWeight, Duplicates, Index, Nanos, words};

use crate::blocks::Blocks;
use crate::tables::phrases::Popularity;
use crate::tables::searches::TYPED;
use crate::text::FOLD;

/// The time after which a search counts half.
const HALF_LIFE: Duration = Duration::from_secs(24 * 3600);

/// The phrases that come with the program.
const WORDS: &str = include_str!("../words/words.tsv");

pub(crate) struct Indexes {
    /// The payload of a phrase is the part of its total that its weight includes.
    pub(crate) phrases: Index<Vec<u8>, DecayedWeight>,
    /// The words of all phrases.
    pub(crate) words: Index<Vec<u8>, DecayedWeight>,
    /// The time of the build, in milliseconds since 1970.
    pub(crate) built_at: i64,
}

/// Returns the rate at which searches fade.
pub(crate) fn decay() -> Decay {
    Decay::half_life(HALF_LIFE).expect("the half-life is not zero")
}

/// Converts a time of the database.
pub(crate) fn time(millis: i64) -> Nanos {
    Nanos::from_millis(millis.cast_unsigned())
}

pub(crate) fn build(
    list: Option<&Path>,
    searches: Vec<Popularity>,
    blocks: &Blocks,
    now: i64,
) -> Result<Indexes, Error> {
    let mut phrases = Index::builder().fold(FOLD).terms(true).duplicates(Duplicates::Sum);
    let file = list.map(fs::read_to_string).transpose();
    let file = file.map_err(|error| format!("cannot read the file of `--words`: {error}"))?;
    for (number, line) in (1..).zip(file.as_deref().unwrap_or(WORDS).lines()) {
        let parts = line.rsplit_once('\t');
        let Some((phrase, Ok(popularity))) = parts.map(|(a, b)| (a, b.parse::<u64>())) else {
            let expected = "expected a phrase, a tab, and a number";
            return Err(format!("line {number} of `--words` is {line:?}: {expected}").into());
        };
        if !blocks.hides(phrase) {
            phrases.add(phrase, decay().weight(time(now), popularity as f64 * TYPED as f64))?;
        }
    }
    for (text, total, at, sum) in searches {
        // A time in the future counts as now.
        let weight = decay().weight(time(at.min(now)), sum as f64);
        phrases.add_with_payload(&text, weight, total.cast_unsigned())?;
    }
    let phrases = phrases.build()?;

    let mut known = Index::builder().duplicates(Duplicates::Sum);
    for phrase in phrases.iter() {
        words(&phrase.key()).try_for_each(|word| known.add(word, phrase.weight()))?;
    }
    Ok(Indexes { phrases, words: known.build()?, built_at: now })
}
