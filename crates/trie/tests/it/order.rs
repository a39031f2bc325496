//! Hits with equal weights come in the documented order.

use voussoir_trie::{Fold, Index, Suggester};

/// The expected order. The first four strings all have the lowercase key `paris`. The string that
/// equals the key comes first, then the other spellings in byte order, and then the next key.
const IN_ORDER: [&str; 5] = ["paris", "PARIS", "Paris", "pariS", "parka"];

#[test]
fn among_spellings_of_one_folded_key_the_key_itself_comes_first() {
    let mut builder = Index::builder().fold(Fold::CASE).terms(true);
    let added = Suggester::new(Index::builder().fold(Fold::CASE).build().unwrap());
    for text in ["pariS", "parka", "Paris", "paris", "PARIS"] {
        builder.add(text, 7).unwrap();
        added.upsert(text, 7).unwrap();
    }
    let index = builder.build().unwrap();

    let texts = |hits: &mut dyn Iterator<Item = voussoir_trie::Hit<'_>>| -> Vec<String> {
        hits.map(|hit| hit.display()).collect()
    };
    assert_eq!(texts(&mut index.complete("PAR")), IN_ORDER);
    assert_eq!(texts(&mut index.search("PAR")), IN_ORDER);
    assert_eq!(texts(&mut added.reader().complete("PAR")), IN_ORDER);

    // The order must stay the same if some of the strings come from updates to the suggester, and
    // the rest from its index.
    let suggest = Suggester::new(index);
    for text in ["paris", "Paris"] {
        suggest.upsert_with_payload(text, 7, 1).unwrap();
    }
    assert_eq!(texts(&mut suggest.reader().complete("PAR")), IN_ORDER);
    assert_eq!(texts(&mut suggest.reader().search("PAR")), IN_ORDER);
}
