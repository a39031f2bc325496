#![no_main]

//! Checks that a search box accepts any names and queries, ranks an exact match first, and returns
//! valid spans.
//!
//! The first line of the input is a query, and each further line is a name. A random query rarely
//! matches, so we also search for each name exactly, and for the first name with its two halves
//! swapped.

use std::collections::HashSet;

use unicode_segmentation::UnicodeSegmentation;
use voussoir::trie::{Fold, Hit, SearchBox, words};

/// How many bytes of a name a search box keeps.
const LONGEST_NAME: usize = 512;

/// The maximum number of names per input. More would slow the fuzzer down without reaching more
/// code.
const MAX_ROWS: usize = 40;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let text = String::from_utf8_lossy(input);
    let mut lines = text.split('\n');
    let query = lines.next().unwrap_or_default();
    let names: Vec<_> = lines.take(MAX_ROWS).collect();

    let rows = (0..).zip(&names).map(|(id, name)| (id, name, weight_of(id)));
    let search_box = SearchBox::build(rows).expect("no name makes the build fail");
    check_hits(&search_box, &names, query);

    for name in names.iter().filter(|name| !name.trim().is_empty()) {
        let first = search_box.suggest(name).next().expect("a name finds its row");
        assert_eq!(first.display(), kept_part(name));
    }

    if let Some(name) = names.first() {
        let (start, end) = name.split_at(name.floor_char_boundary(name.len() / 2));
        check_hits(&search_box, &names, name);
        check_hits(&search_box, &names, &format!("{end} {start}"));
    }
});

fn weight_of(id: u64) -> u64 {
    id % 3
}

fn kept_part(name: &str) -> &str {
    let name = name.trim_start();
    name[..name.floor_char_boundary(LONGEST_NAME)].trim_end()
}

fn check_hits(search_box: &SearchBox, names: &[&str], query: &str) {
    let has_words = words(&Fold::ALL.fold(kept_part(query))).next().is_some();

    let mut ids = HashSet::new();
    for hit in search_box.suggest(query) {
        let id = hit.payload();
        assert!(ids.insert(id), "row {id} appears twice");
        assert_eq!(hit.display(), kept_part(names[id as usize]));
        assert_eq!(hit.weight(), weight_of(id));
        check_spans(&hit, has_words);
    }
}

/// Checks that the spans are in ascending order, and consist of whole grapheme clusters.
fn check_spans(hit: &Hit<'_>, query_has_words: bool) {
    let name = hit.display();
    let starts = name.grapheme_indices(true).map(|(start, _)| start);
    let boundaries: HashSet<_> = starts.chain([name.len()]).collect();

    let spans = hit.spans();
    assert!(!query_has_words || !spans.is_empty(), "nothing of {name:?} is highlighted");
    assert!(spans.windows(2).all(|pair| pair[0].end <= pair[1].start), "{spans:?}");
    for span in spans {
        assert!(!span.is_empty(), "{span:?}");
        assert!(boundaries.contains(&span.start) && boundaries.contains(&span.end), "{span:?}");
    }
}
