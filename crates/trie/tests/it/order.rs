//! Hits with equal weights come in the documented order.

use voussoir_trie::{Fold, Index, Suggester};

/// The expected order. The string that equals its key comes first, then that key's other forms in
/// byte order, and then the next key.
const IN_ORDER: [&str; 5] = ["paris", "PARIS", "Paris", "pariS", "parka"];

#[test]
fn forms_of_one_key_start_with_the_key_itself() {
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

    // The order must stay the same if some of the strings come from the suggester's changes.
    let suggest = Suggester::new(index);
    for text in ["paris", "Paris"] {
        suggest.upsert_with_payload(text, 7, 1).unwrap();
    }
    assert_eq!(texts(&mut suggest.reader().complete("PAR")), IN_ORDER);
    assert_eq!(texts(&mut suggest.reader().search("PAR")), IN_ORDER);
}
