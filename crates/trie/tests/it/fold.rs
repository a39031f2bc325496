//! Checks that folding (which removes differences such as case and accents) agrees with the Unicode
//! data, has properties such as idempotence, and lets searches work in different writing systems.

use std::collections::HashMap;
use std::fs;
use std::sync::LazyLock;

use icu_properties::props::{ChangesWhenCasefolded, DefaultIgnorableCodePoint, GeneralCategory};
use icu_properties::{CodePointMapData, CodePointSetData};
use proptest::prelude::*;
use test_support::{cases, is_long_run};
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;
use unicode_segmentation::UnicodeSegmentation;
use voussoir_trie::{Fold, Index};

use crate::brute::{fold, fold_of, skip};
use crate::scripts::readers;

/// The characters that folding changes (except Korean syllables), and all combining marks. With
/// `VOUSSOIR_LONG`, the idempotence test uses every code point instead.
static CHARACTERS: LazyLock<Vec<char>> = LazyLock::new(|| {
    let categories = CodePointMapData::<GeneralCategory>::new();
    let is_of_interest = |&c: &char| {
        let is_assigned =
            !matches!(categories.get(c), GeneralCategory::Unassigned | GeneralCategory::PrivateUse);
        // Leave out Korean syllables, because the tests in `scripts.rs` cover all of them.
        let is_syllable = ('각'..='힣').contains(&c);
        is_assigned && !is_syllable && (is_combining_mark(c) || key(Fold::ALL, c) != c.to_string())
    };
    ('\0'..=char::MAX).filter(is_of_interest).collect()
});

fn key(fold: Fold, c: char) -> String {
    fold.fold(c.encode_utf8(&mut [0; 4]))
}

/// Returns the fields of each line of a file in Debian's package `unicode-data`.
fn unicode_file(name: &str) -> Option<Vec<Vec<String>>> {
    let text = fs::read_to_string(format!("/usr/share/unicode/{name}")).ok()?;
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    Some(lines.map(|line| line.split(';').map(|field| field.trim().into()).collect()).collect())
}

fn decode(codes: &str) -> String {
    let decode = |code| char::from_u32(u32::from_str_radix(code, 16).unwrap());
    codes.split(' ').filter_map(decode).collect()
}

#[test]
fn the_case_option_implements_unicode_full_case_folding() {
    let (Some(foldings), Some(characters)) =
        (unicode_file("CaseFolding.txt"), unicode_file("UnicodeData.txt"))
    else {
        return skip("the package unicode-data");
    };
    let full = foldings.iter().filter(|row| row[1] == "C" || row[1] == "F");
    let full: HashMap<_, _> = full.map(|row| (decode(&row[0]), decode(&row[2]))).collect();
    assert!(full.len() >= 1_530, "{}", full.len());

    for (text, folded) in &full {
        for fold in (0..64).map(fold_of).filter(|fold| fold.case) {
            assert_eq!(fold.fold(text), fold.fold(folded), "{text} with {fold:?}");
        }
    }

    // Apart from normalizing to NFC, case folding must change only the characters that
    // `CaseFolding.txt` lists. Skip Korean letters and the separator (U+0000), which have special
    // rules.
    for row in characters
        .iter()
        .skip(1)
        .filter(|row| !row[1].contains("ANGUL") && !row[1].contains("angul"))
    {
        let text = decode(&row[0]);
        let fold = |c: char| full.get(&c.to_string()).cloned().unwrap_or(c.into());
        let expected: String = text.nfd().map(fold).collect::<String>().nfc().collect();
        assert_eq!(Fold::CASE.fold(&text), expected, "{}", row[1]);
    }
}

/// Another test checks case folding against the files in Debian's `unicode-data` package. The
/// standard library and ICU have newer Unicode data, so this test covers more characters.
#[test]
fn case_folding_agrees_with_the_standard_library_and_icu() {
    let changes = CodePointSetData::new::<ChangesWhenCasefolded>();
    for c in changes.iter_ranges().flatten().filter_map(char::from_u32) {
        let lower: String = c.to_lowercase().collect();
        let upper: String = c.to_uppercase().collect();

        assert_ne!(key(Fold::CASE, c), c.to_string());
        assert_eq!(key(Fold::CASE, c), Fold::CASE.fold(&lower));
        assert_eq!(key(Fold::CASE, c), Fold::CASE.fold(&upper));
    }
}

#[test]
fn all_decimal_digits_become_ascii() {
    let Some(characters) = unicode_file("UnicodeData.txt") else {
        return skip("the package unicode-data");
    };
    for row in characters.iter().filter(|row| row[2] == "Nd") {
        assert_eq!(Fold::ALL.fold(&decode(&row[0])), row[6], "{}", row[1]);
    }
}

#[test]
fn all_default_ignorable_characters_are_ignored() {
    let ignorable = CodePointSetData::new::<DefaultIgnorableCodePoint>();
    for c in ignorable.iter_ranges().flatten().filter_map(char::from_u32) {
        assert_eq!(Fold::ALL.fold(&format!("a{c}b")), "ab", "{c:?}");
    }
}

/// If the two Unicode crates used different versions, a newly added combining mark could count as
/// part of a letter for folding, but not for highlighting. If this test fails, update both crates.
#[test]
fn the_normalization_and_segmentation_crates_use_the_same_unicode_version() {
    let (normalization, ..) = unicode_normalization::UNICODE_VERSION;
    let (segmentation, ..) = unicode_segmentation::UNICODE_VERSION;
    assert_eq!(u64::from(normalization), segmentation);
}

#[test]
fn folding_is_idempotent_for_each_character() {
    let characters = if is_long_run() { ('\0'..=char::MAX).collect() } else { CHARACTERS.clone() };
    // Test each option alone, all options but one, and all options together.
    let options = (0..6).flat_map(|option| [1 << option, 63 ^ (1 << option)]).chain([63]);

    for fold in options.map(fold_of) {
        for &c in &characters {
            let once = key(fold, c);
            assert_eq!(fold.fold(&once), once, "{c:?} with {fold:?}");
        }
    }
}

/// Generates strings that mix combining marks, invisible characters, and letters with special
/// folding rules.
fn mixed_text() -> impl Strategy<Value = String> {
    let special = "aeE `иИйかカｶ゛ﾞ\u{3099}\u{306}\u{301}\u{323}\u{345}\u{34f}\
                   \u{200b}\u{200d}\0ßİ™´ا\u{654}ـ닭ㄱ\u{bc6}\u{bbe}";
    let c = prop_oneof![
        3 => prop::sample::select(special.chars().collect::<Vec<_>>()),
        2 => any::<prop::sample::Index>().prop_map(|at| *at.get(&CHARACTERS)),
        1 => any::<char>(),
    ];
    prop::collection::vec(c, 0..8).prop_map(String::from_iter)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases(3_000, 300_000)))]

    #[test]
    fn folding_twice_changes_nothing(text in mixed_text(), fold in fold()) {
        let once = fold.fold(&text);
        prop_assert_eq!(fold.fold(&once), once);
    }

    #[test]
    fn canonically_equivalent_strings_get_the_same_key_if_any_fold_option_is_on(text in mixed_text(), options in 1..64_u8) {
        let fold = fold_of(options);
        prop_assert_eq!(fold.fold(&text.nfc().collect::<String>()), fold.fold(&text));
        prop_assert_eq!(fold.fold(&text.nfd().collect::<String>()), fold.fold(&text));
    }

    #[test]
    fn ascii_text_folds_the_same_with_or_without_a_non_ascii_suffix(text in "[\\x00-\\x7f]{0,20}", fold in fold()) {
        prop_assert_eq!(fold.fold(&format!("{text}日")), fold.fold(&text) + "日");
    }

    #[test]
    fn typing_a_prefix_finds_the_full_string_and_highlights_the_prefix(text in mixed_text(), fold in fold()) {
        let mut builder = Index::builder().fold(fold);
        builder.add(&text, 1).unwrap();
        let index = builder.build().unwrap();

        for (at, _) in text.grapheme_indices(true).chain([(text.len(), "")]) {
            let (typed, rest) = text.split_at(at);
            // Skip prefixes that are followed by a combining mark. A mark changes the letter before
            // it, even across an invisible character.
            if fold.fold(rest).starts_with(is_combining_mark) {
                continue;
            }

            let hit = index.complete(typed).next();
            prop_assert!(hit.is_some(), "{:?}", typed);
            let spans = hit.unwrap().spans();
            let bold: String = spans.iter().map(|span| &text[span.clone()]).collect();
            prop_assert!(
                spans.len() <= 1 && spans.iter().all(|span| span.end <= at),
                "{:?}",
                spans
            );
            prop_assert_eq!(fold.fold(&bold), fold.fold(typed));
        }
    }
}

/// Groups of spellings of the same text. A search for any spelling must find all the others in its
/// group.
const SAME: &[&[&str]] = &[
    &["Straße", "STRASSE", "STRAẞE"],
    &["Tromsø Łódź Đà Nẵng", "tromso lodz da nang"],
    &["Ærø œuvre Þórður", "aero oeuvre thordur"],
    &["İstanbul Diyarbakır", "istanbul diyarbakir", "ISTANBUL DİYARBAKIR"],
    &["Gəncə ɗanɓa ŋɔɛ", "gence danba noe"],
    &["ΟΔΟΣ", "οδός", "οδοσ", "ὁδός"],
    &["Ёлка", "елка", "е\u{301}лка"],
    &["и й", "и™\u{306} и\u{306}"],
    &["Қазақ ґанок", "казак ганок"],
    &["мʼясо", "м’ясо", "м'ясо"],
    &["أحمد إسلام آمال ٱلله", "احمد اسلام امال الله"],
    &["كتـــاب", "كِتَابٌ", "کتاب", "ﻛﺘﺎﺏ"],
    &["مدرسة مصطفى", "مدرسه مصطفي", "مدرسہ مصطفی"],
    &["می\u{200c}خواهم خانۀ ۱۴۰۳", "ميخواهم خانه 1403", "میخواهم خانه ١٤٠٣"],
    &["שָׁלוֹם", "שלום", "שלומ"],
    &["צה״ל ג׳ון בית־ספר", "צה\"ל ג'ון בית-ספר"],
    &["ज़िंदगी हँसी २०", "जिंदगी हंसी 20"],
    &["അവൻ", "അവന്\u{200d}"],
    &["ශ්\u{200d}රී", "ශ්රී"],
    &["น้ำ ๕", "น้\u{e4d}า 5"],
    &["ガイド", "がいど", "ｶﾞｲﾄﾞ", "か゛いと゛"],
    &["葛\u{e0100}城 ＡＢＣ", "葛城\u{3000}abc"],
    &["women's", "women’s", "women´s", "women`s", "Women‘s"],
    &["«a» „b“ 「c」 24″", "\"a\" \"b\" \"c\" 24\""],
    &["wi-fi", "wi‑fi", "wi–fi", "wi—fi", "wi−fi"],
    &["Acme™ hose", "Acme® hose", "Acme©\u{fe0f} hose", "Acme℠ hose", "acme\u{a0}hose"],
    &["¿Qué? ½", "que? 1/2"],
    &["\u{feff}Donau\u{ad}dampf\u{200b}schiff\u{200f}", "donaudampfschiff"],
    &["i ❤\u{fe0f} 1\u{fe0f}\u{20e3}", "I ❤ 1"],
];

#[test]
fn search_and_autocomplete_find_a_word_by_its_other_spellings() {
    for spellings in SAME {
        for text in *spellings {
            for reader in readers(Fold::ALL, text) {
                for typed in *spellings {
                    assert_eq!(Fold::ALL.fold(typed), Fold::ALL.fold(text));
                    assert_eq!(reader.search(typed).count(), 1, "{typed} in {text}");
                }

                let typed = spellings[0];
                for (at, _) in typed.char_indices() {
                    assert_eq!(reader.complete(&typed[..at]).count(), 1, "{at} of {typed}");
                }
            }
        }
    }
}

#[test]
fn different_words_stay_different_after_folding() {
    let pairs = [
        ("мой", "мои"),
        ("काम", "कम"),
        ("कुल", "कल"),
        ("பல்", "பல"),
        ("ข้าว", "ขาว"),
        ("ดี", "ดู"),
        ("かぎ", "かき"),
        ("パン", "バン"),
        ("ビール", "ビル"),
        ("びょういん", "びよういん"),
        ("پدر", "بدر"),
    ];
    for (one, other) in pairs {
        assert_ne!(Fold::ALL.fold(one), Fold::ALL.fold(other));
    }
}

#[test]
fn each_fold_option_ignores_only_its_own_kind_of_spelling_difference() {
    let pairs = [("É", "é"), ("ø", "o"), ("Ａ", "A"), ("カ", "か"), ("’", "'"), ("a\u{ad}", "a")];
    for options in 0..64 {
        let fold = fold_of(options);
        for (option, (one, other)) in pairs.into_iter().enumerate() {
            let is_on = options >> option & 1 == 1;
            assert_eq!(fold.fold(one) == fold.fold(other), is_on, "{one} with {fold:?}");
        }

        let built = Index::<_, u64>::builder().fold(fold).build().unwrap();
        assert_eq!(Index::from_bytes(built.as_bytes()).unwrap().fold(), fold);
    }
}

#[test]
fn highlights_skip_ignored_characters() {
    let examples = [
        ("Acme™ garden hose", "acme hos", ["Acme", "hos"]),
        ("©2024 Donau\u{ad}dampfer", "2024 donaud", ["2024", "Donau\u{ad}d"]),
        ("か゛いと゛ ﬁle", "ガイド fil", ["か゛いと゛", "ﬁl"]),
    ];
    for (text, query, bold) in examples {
        for reader in readers(Fold::ALL, text) {
            let spans = reader.search(query).next().unwrap().spans();
            assert_eq!(spans.into_iter().map(|span| &text[span]).collect::<Vec<_>>(), bold);
        }
    }
}
