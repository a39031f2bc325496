//! Detects that an index was written with other Unicode data than its reader has.
//!
//! The keys and words of an index depend on the data of the compiler and of several crates.
//! Comparing their versions would make each upgrade rebuild all indexes, although a new version
//! of Unicode changes little but unassigned characters. So an index stores its *alphabet*, the
//! non-ASCII characters that it contains, and a fingerprint of how the writer treated them. The
//! reader computes it again, and rebuilds the index if the two differ.

use std::collections::BTreeSet;

use unicode_normalization::char::canonical_combining_class;
use xxhash_rust::xxh3::Xxh3Default;

use crate::fold::Fold;
use crate::words::{begins_word, continues_word};

pub(crate) fn of(text: &str) -> String {
    let mut characters = BTreeSet::new();
    characters.extend(text.chars().filter(|c| !c.is_ascii()));
    characters.into_iter().collect()
}

pub(crate) fn fingerprint(fold: Fold, alphabet: &str) -> u64 {
    let mut hasher = Xxh3Default::new();
    let mut folded = String::new();
    for c in alphabet.chars() {
        fold.fold_into(c.encode_utf8(&mut [0; 4]), &mut folded);
        let class = canonical_combining_class(c);

        hasher.update(&[
            class,
            begins_word(c).into(),
            continues_word(c).into(),
            folded.len() as u8,
        ]);
        hasher.update(folded.as_bytes());
    }
    hasher.digest()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The two folds stand in for two versions of the Unicode data. Among the characters in this
    /// test, they treat only `é` differently.
    #[test]
    fn only_a_change_to_a_character_of_the_alphabet_changes_the_fingerprint() {
        let differs =
            |text| fingerprint(Fold::CASE, &of(text)) != fingerprint(Fold::ALL, &of(text));

        assert!(differs("Жук 日本 é"));
        assert!(!differs("Жук 日本 e"));
    }
}
