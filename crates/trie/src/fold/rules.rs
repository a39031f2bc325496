//! One rule for each option of a `Fold`. A rule takes a character of decomposed text, and returns
//! its replacement, or `None` if it does not apply.

use std::borrow::Cow;

use icu_properties::props::{
    DefaultIgnorableCodePoint, GeneralCategory, IndicSyllabicCategory, Script,
};
use icu_properties::{CodePointMapData, CodePointSetData};
use unicase::UniCase;
use unicode_normalization::char::{
    canonical_combining_class, decompose_compatible, is_combining_mark,
};

use super::tables;

type Replacement = Option<Cow<'static, str>>;

const REMOVE: Replacement = Some(Cow::Borrowed(""));

/// The combining class of the two marks that turn か into が, and は into ぱ.
const KANA_VOICING: u8 = 8;

const BREVE: char = '\u{306}';

pub(super) fn case(c: char) -> Replacement {
    let mut buffer = [0; 4];
    let text = &*c.encode_utf8(&mut buffer);
    let folded = UniCase::unicode(text).to_folded_case();
    (folded != text).then_some(folded.into())
}

pub(super) fn invisible(c: char) -> Replacement {
    if CodePointSetData::new::<DefaultIgnorableCodePoint>().contains(c) {
        return REMOVE;
    }
    look_up(tables::FILLERS, c)
}

pub(super) fn punctuation(c: char) -> Replacement {
    look_up(tables::PUNCTUATION, c)
}

pub(super) fn variant(c: char) -> Replacement {
    if !is_digit(c) {
        return look_up(tables::VARIANTS, c);
    }

    // Unicode encodes digits in runs from 0 to 9, so a digit's value is the number of digits
    // directly before it. The `% 10` is needed because some runs are adjacent.
    let value = ('\0'..c).rev().take_while(|&before| is_digit(before)).count() % 10;
    Some("0123456789"[value..=value].into())
}

pub(super) fn width(c: char) -> Replacement {
    let mut parts = String::new();
    decompose_compatible(c, |part| parts.extend((part != c).then_some(part)));
    (!parts.is_empty()).then_some(parts.into())
}

/// Removes an optional combining mark, or replaces a letter such as `æ` with its plain form. If `c`
/// is a combining mark, `base` is the character that it belongs to.
pub(super) fn diacritic(c: char, base: Option<char>) -> Replacement {
    if !is_combining_mark(c) {
        return look_up(tables::LETTERS, c);
    }

    // Keep the breve that turns и into й. Users can type й directly, and Unicode's collation also
    // treats it as a letter of its own.
    let is_short_i = c == BREVE && matches!(base, Some('и' | 'И'));
    if is_optional_mark(c) && !is_short_i { REMOVE } else { None }
}

/// Returns whether writers may leave out a combining mark. The vowel signs and tone marks of Indic
/// and Southeast Asian scripts are part of the spelling, and so are the voicing marks of Japanese.
fn is_optional_mark(mark: char) -> bool {
    match CodePointMapData::<Script>::new().get(mark) {
        Script::Inherited => canonical_combining_class(mark) != KANA_VOICING,
        Script::Greek
        | Script::Coptic
        | Script::Cyrillic
        | Script::Arabic
        | Script::Hebrew
        | Script::Syriac
        | Script::Samaritan
        | Script::Mandaic => true,
        _ => {
            let category = CodePointMapData::<IndicSyllabicCategory>::new().get(mark);
            category == IndicSyllabicCategory::Nukta
        }
    }
}

fn is_digit(c: char) -> bool {
    CodePointMapData::<GeneralCategory>::new().get(c) == GeneralCategory::DecimalNumber
}

fn look_up(table: &[(char, &'static str)], c: char) -> Replacement {
    let at = table.binary_search_by_key(&c, |&(key, _)| key).ok()?;
    Some(table[at].1.into())
}
