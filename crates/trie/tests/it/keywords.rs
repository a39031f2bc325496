//! Tests names with keywords. `live_search_box` also has them in its random changes.

use voussoir_trie::{LiveSearchBox, SearchBox, SearchName};

fn one_row(name: &str, keywords: &str) -> SearchBox {
    SearchBox::build([(1, SearchName::with_keywords(name, keywords), 9)]).unwrap()
}

fn ids_and_weights(search_box: &SearchBox, query: &str) -> Vec<(u64, u64)> {
    search_box.suggest(query).map(|hit| (hit.payload(), hit.weight())).collect()
}

fn highlighted(search_box: &SearchBox, query: &str) -> String {
    let hit = search_box.suggest(query).next().unwrap();
    hit.spans().into_iter().map(|span| hit.display()[span].to_owned()).collect()
}

#[test]
fn a_query_can_mix_the_name_with_keywords() {
    let sofa = one_row("Oslo sofa", "Nordvik couch, settee");

    for (query, distance) in
        [("couch oslo", 0), ("sofa nord", 0), ("olso setee", 2), ("set tee", 1)]
    {
        let hits: Vec<_> = sofa.suggest(query).map(|hit| (hit.display(), hit.distance())).collect();
        assert_eq!(hits, [("Oslo sofa".into(), distance)], "{query}");
    }
}

#[test]
fn a_keyword_ranks_lower_but_reports_the_weight_of_its_row() {
    let live = LiveSearchBox::default();
    live.upsert(1, [SearchName::with_keywords("A descaler", "kettle")], 9).unwrap();
    live.upsert(2, ["Zed kettle"], 9).unwrap();

    for weight in (0..9).chain([u64::MAX - 1, u64::MAX]) {
        live.set_weight(1, weight).unwrap();
        live.set_weight(2, weight).unwrap();
        assert_eq!(ids_and_weights(&live.reader(), "kettle"), [(2, weight), (1, weight)]);
    }
}

#[test]
fn a_keyword_counts_as_a_quarter_of_the_weight() {
    for (weight, expected) in [(43, [(2, 10), (1, 43)]), (44, [(1, 44), (2, 10)])] {
        let descaler = SearchName::with_keywords("Descaler", "kettle");
        let products = SearchBox::build([(1, descaler, weight), (2, "Red kettle".into(), 10)]);
        assert_eq!(ids_and_weights(&products.unwrap(), "kettle"), expected);
    }
}

#[test]
fn hits_through_keywords_are_sorted_even_by_small_weights() {
    let hotel = |stars| (stars, SearchName::with_keywords(format!("Hotel {stars}"), "spa"), stars);
    let hotels = SearchBox::build((1..=5).map(hotel)).unwrap();

    assert!(hotels.suggest("spa").map(|hit| hit.payload()).eq([5, 4, 3, 2, 1]));
}

#[test]
fn no_hit_shows_a_keyword() {
    let ann = one_row("Ann Lée", "accounting");

    for query in ["", "acc", "lee acounting", "account ing", "accounting department"] {
        let hit = ann.suggest(query).next().unwrap();
        assert_eq!([hit.key(), hit.display()], ["ann lee", "Ann Lée"], "{query}");
        assert!(!format!("{hit:?}").contains("acc"), "{query}");
    }
}

#[test]
fn a_keyword_highlights_no_similar_word_of_the_name() {
    let chain = one_row("Black chain", "chair");

    assert_eq!(highlighted(&chain, "chair"), "");
    assert_eq!(highlighted(&chain, "chair blakc"), "Black");
    assert_eq!(highlighted(&chain, "chair black unknown"), "Black");
    assert_eq!(highlighted(&chain, "chainchair"), "chain");
}

#[test]
fn a_keyword_takes_no_highlight_from_the_name() {
    let chairs = one_row("Oak & ash chairs", "chair and seat");

    assert_eq!(highlighted(&chairs, "chair oak"), "Oakchair");
    assert_eq!(highlighted(&chairs, "chair oak unknown"), "Oakchair");
    assert_eq!(highlighted(&chairs, "ash and seat"), "&ash");
}

#[test]
fn keywords_do_not_continue_the_beginning_of_a_name() {
    // Symbols are no words, so only a search for beginnings could find this row.
    let row = one_row("+++++", "-----");

    for query in ["x+++++ -----", "xx +++++ ---", " +++++ x -----", "\u{e0fff}+++++ -----"] {
        assert_eq!(row.suggest(query).count(), 0, "{query:?}");
    }
}

#[test]
fn long_names_and_long_keywords_leave_room_for_each_other() {
    // Folding makes this character eleven times as long.
    let long = "\u{fdfa}".repeat(2_000);
    let tags: Vec<_> = (0..500).map(|number| format!("tag{number}")).collect();

    for keywords in [format!("sofa {long}"), format!("{} sofa", tags.join(" "))] {
        let live = LiveSearchBox::new(one_row(&format!("Oslo {long}"), &keywords));
        live.set_weight(1, 10).unwrap();

        let reader = live.reader();
        let hit = reader.suggest("sofa oslo").next().unwrap();
        assert_eq!((hit.weight(), hit.distance(), hit.spans().len()), (10, 0, 1));
    }
}

#[test]
fn no_name_can_imitate_one_with_keywords() {
    let imitation = "\u{e0fff}\u{e0fff}\u{e0fff} oak \u{e0fff} desk";
    let rows = SearchBox::build([(1, imitation, 8), (2, "Red oak", 7)]).unwrap();

    assert_eq!(ids_and_weights(&rows, "oak"), [(1, 8), (2, 7)]);
}
