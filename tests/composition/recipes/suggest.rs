//! The advice in the guide's chapter "Suggest as you type".

use voussoir::trie::{Fold, Fuzzy, Index, Suggester};

fn index(rows: &[(u64, &str)]) -> Index {
    let mut builder = Index::builder().fold(Fold::ALL);
    for &(id, name) in rows {
        builder.add_with_payload(&format!("{name}\t{id}"), 100 - id, id).unwrap();
    }
    builder.build().unwrap()
}

fn rows(cities: &Suggester, typed: &str) -> Vec<u64> {
    cities.reader().complete(typed).map(|hit| hit.payload()).collect()
}

#[test]
fn increasing_a_rows_weight_by_name_without_the_row_id_adds_a_new_entry_instead() {
    let rows_after_a_click = |text| {
        let cities = Suggester::new(index(&[(17, "Valencia"), (42, "Valencia")]));
        let cities = cities.fuzzy(Fuzzy::auto());
        cities.increase(text, 1_000).unwrap();
        rows(&cities, "valnecia")
    };

    assert_eq!(rows_after_a_click("Valencia\t42"), [42, 17]);
    assert_eq!(rows_after_a_click("Valencia"), [0, 17, 42]);
}

#[test]
fn a_removal_survives_an_index_rebuild_only_if_the_checkpoint_precedes_the_export() {
    for (is_before_export, expected) in [(true, &[5][..]), (false, &[5, 17])] {
        let table = [(5, "Vienna"), (17, "Valencia")];
        let cities = Suggester::new(index(&table));

        let before_export = cities.checkpoint();
        let export = table;
        cities.remove("Valencia\t17").unwrap();
        let before_build = cities.checkpoint();

        let checkpoint = if is_before_export { before_export } else { before_build };
        cities.swap(index(&export), checkpoint).unwrap();
        assert_eq!(rows(&cities, "v"), expected);
    }
}
