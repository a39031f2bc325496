//! Tests that combining marks and joiners do not split words in various writing systems, and that
//! Korean text is completed after each keystroke.

use voussoir_trie::{Fold, Index, Suggester, SuggesterReader};

/// Returns two readers that contain `text`. In the first, `text` is part of the built index. In the
/// second, it was added afterward with `upsert`.
pub(crate) fn readers(fold: Fold, text: &str) -> [SuggesterReader; 2] {
    let mut builder = Index::builder().fold(fold).terms(true);
    let changed = Suggester::new(builder.clone().build().unwrap());
    changed.upsert(text, 1).unwrap();
    builder.add(text, 1).unwrap();
    [Suggester::new(builder.build().unwrap()).reader(), changed.reader()]
}

#[test]
fn combining_marks_and_joiners_do_not_end_a_word() {
    // Each pair is one word, split right after a combining mark or a joiner. That position must not
    // count as a word boundary.
    let words = [
        ("हिन्", "दी"),
        ("বন্", "ধু"),
        ("வணக்", "கம்"),
        ("అమ్", "మ"),
        ("ಕನ್", "ನಡ"),
        ("അമ്", "മ"),
        ("ශ්\u{200d}", "රී"),
        ("မြန်", "စာ"),
        ("ខ្", "មែរ"),
        ("บ้", "าน"),
        ("ບ້", "ານ"),
        ("می\u{200c}", "خواهم"),
        ("e\u{301}", "cole"),
    ];
    for (start, end) in words {
        for fold in [Fold::NONE, Fold::CASE, Fold::ALL] {
            for reader in readers(fold, &format!("1 {start}{end} 2")) {
                assert_eq!(reader.search(end).count(), 0, "{end}");
                assert_eq!(reader.search(start).count(), 1, "{start}");
                assert_eq!(reader.search(&format!("2 {start}{end} ")).count(), 1, "{start}{end}");
            }
        }
    }
}

#[test]
fn an_emojis_variation_selector_is_not_part_of_the_next_word() {
    for reader in readers(Fold::NONE, "\u{2764}\u{fe0f}paris") {
        assert_eq!(reader.search("par").count(), 1);
    }
}

#[test]
fn a_korean_word_is_suggested_after_each_keystroke() {
    let typed = [
        "ㅎ 하 한 한ㄱ 한그 한글",
        "ㄱ 고 과 괒 과자",
        "ㄷ 다 달 닭 달갸 달걀",
        "ㅇ 어 업 없 없ㅇ 없어",
        "ㅇ 으 의 읫 의사",
        "ㅌ 토 톢 토끼",
    ];
    for steps in typed {
        let word = steps.rsplit(' ').next().unwrap();
        for reader in [Fold::CASE, Fold::ALL].into_iter().flat_map(|fold| readers(fold, word)) {
            for step in steps.split(' ') {
                for hit in [reader.complete(step).next(), reader.search(step).next()] {
                    let hit = hit.expect(step);
                    assert_eq!((hit.display(), hit.spans()[0].start), (word.into(), 0));
                }
            }
            assert_eq!(reader.complete("ㅋ").count(), 0);
        }
    }
}

#[test]
fn each_korean_syllable_has_a_unique_key_with_case_folding_and_with_full_folding() {
    let mut keys = std::collections::HashSet::new();
    for text in ('가'..='힣').chain('ㄱ'..='ㅣ').map(String::from) {
        let key = Fold::ALL.fold(&text);
        assert_eq!(key, Fold::CASE.fold(&text));
        assert!(keys.insert(key), "{text}");
    }
}

#[test]
fn case_folding_does_not_ignore_diacritics_on_latin_or_kana_letters() {
    for (text, query) in [("ą", "a"), ("が", "か")] {
        assert_eq!(readers(Fold::CASE, text)[0].complete(query).count(), 0);
    }
}

#[test]
fn a_query_of_only_symbols_finds_nothing_but_a_blank_query_matches() {
    let text = "🍕 for 5 € @ home™";
    for reader in [Fold::NONE, Fold::ALL].into_iter().flat_map(|fold| readers(fold, text)) {
        let signs = ["€", "???", "🍕", " @ ", "™", "\u{301}", "\u{200b}"].map(|query| (query, 0));
        for (query, count) in signs.into_iter().chain([("", 1), (" \t", 1), ("5 €", 1)]) {
            assert_eq!(reader.search(query).count(), count, "{query:?}");
            assert_eq!(reader.search(query).boost(&[(text, 200)]).count(), count, "{query:?}");
        }
    }
}
