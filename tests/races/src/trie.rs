use voussoir_trie::{Index, Suggester};

use crate::race::linearizable;

fn list(suggester: &Suggester) -> Vec<(String, u64)> {
    suggester.reader().complete("").map(|hit| (hit.key().into(), hit.weight())).collect()
}

fn compact(suggester: &Suggester) {
    let (index, checkpoint) = suggester.compact().unwrap();
    suggester.swap(index, checkpoint).unwrap();
}

#[test]
fn changes_and_queries_are_linearizable_during_compactions() {
    let new = |_: &mut _| Suggester::new(Index::build([("ant", 1), ("ape", 20)]).unwrap());
    let any = role!(|suggester: Suggester| [
        suggester.increase("ant", 1),
        suggester.update("ant", |weight| weight.map(|weight| 3 * weight)),
        suggester.upsert("bee", 50),
        suggester.remove("ape"),
        list(suggester),
        compact(suggester),
    ]);
    linearizable(new, &[any; 3], list);
}
