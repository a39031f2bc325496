//! Strings with weights: recorded ones from a file, or synthetic.

use alloc::collections::BTreeMap;
use std::fs;
use std::io::{self, Read};
use std::path::Path;

use crate::inputs::SplitMix;

/// A string and its weight.
pub type Weighted = (String, u64);

/// Reads lines of the form `string<TAB>weight`. Files whose names end in `.zst` are compressed.
///
/// # Errors
///
/// Returns an error if the file cannot be read, or if its content is not UTF-8.
pub fn read(path: &Path) -> io::Result<Vec<Weighted>> {
    let parse = |line: &str| {
        let (text, weight) = line.rsplit_once('\t')?;
        Some((text.to_owned(), weight.trim().parse().ok()?))
    };
    Ok(read_text(path)?.lines().filter_map(parse).collect())
}

/// Reads a text file. Files whose names end in `.zst` are compressed.
///
/// # Errors
///
/// Returns an error if the file cannot be read, or if its content is not UTF-8.
pub fn read_text(path: &Path) -> io::Result<String> {
    let bytes = fs::read(path)?;
    if path.extension().is_none_or(|extension| extension != "zst") {
        return String::from_utf8(bytes).map_err(io::Error::other);
    }
    let mut text = String::new();
    zstd::Decoder::new(&bytes[..])?.read_to_string(&mut text)?;
    Ok(text)
}

/// Generates `count` words, sorted by their bytes. Weights follow Zipf's law, and many are equal,
/// as in recorded data.
#[expect(clippy::cast_sign_loss, reason = "weights are not negative")]
pub fn made_up(count: usize) -> Vec<Weighted> {
    const SYLLABLES: [&str; 32] = [
        "an", "ber", "con", "de", "en", "for", "ge", "ha", "in", "ka", "le", "li", "ma", "ne",
        "no", "o", "per", "ra", "re", "ri", "s", "sch", "se", "st", "ta", "te", "ti", "tion", "un",
        "ver", "é", "z",
    ];

    let mut random = SplitMix::new(8);
    let mut words = BTreeMap::new();
    while words.len() < count {
        let syllables = 1 + random.below(2) + random.below(3) + random.below(3);
        // Multiply two random numbers, so that the first syllables in the list are more frequent.
        let word: String = (0..syllables)
            .map(|_| SYLLABLES[(random.below(33) * random.below(33) / 33) as usize % 32])
            .collect();
        let weight = 1e10 / (1 + random.below(count as u64)) as f64;
        let rounded = ((weight.ln() * 50.0).round() / 50.0).exp();
        words.entry(word).or_insert(rounded as u64);
    }
    words.into_iter().collect()
}

/// Returns up to `count` prefixes of `strings`, each `characters` characters long. As in research
/// on autocompletion, a string is chosen with a probability that is proportional to the square root
/// of its weight.
pub fn prefixes(strings: &[Weighted], characters: usize, count: usize) -> Vec<String> {
    let mut random = SplitMix::new(characters as u64 + 1);
    let mut total = 0.0;
    let sums: Vec<f64> = strings
        .iter()
        .map(|(_, weight)| {
            total += (*weight as f64).sqrt();
            total
        })
        .collect();

    core::iter::repeat_with(|| {
        let at = random.fraction() * total;
        &strings[sums.partition_point(|&sum| sum <= at).min(strings.len() - 1)].0
    })
    .take(count * 100)
    .filter(|text| text.chars().count() >= characters)
    .map(|text| text.chars().take(characters).collect())
    .take(count)
    .collect()
}

/// Adds typos to a string.
pub fn misspell(text: &str, errors: usize, seed: u64) -> String {
    let mut random = SplitMix::new(seed);
    let mut letters: Vec<char> = text.chars().collect();
    for _ in 0..errors {
        let at = random.below(letters.len().max(1) as u64) as usize;
        let letter = char::from(b'a' + random.below(26) as u8);
        match random.below(4) {
            0 if letters.len() > 1 => drop(letters.remove(at)),
            1 if at + 1 < letters.len() => letters.swap(at, at + 1),
            2 if at < letters.len() => letters[at] = letter,
            _ => letters.insert(at, letter),
        }
    }
    letters.into_iter().collect()
}
