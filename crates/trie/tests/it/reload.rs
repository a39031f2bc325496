//! Tests reloads. `live_search_box` also has them in its random changes.

use allocation_counter::measure;
use voussoir_trie::{LiveSearchBox, SearchBox};

fn lamps(count: u64) -> SearchBox {
    SearchBox::build((0..count).map(|id| (id, format!("lamp {id}"), 1))).unwrap()
}

fn rows(live: &LiveSearchBox) -> Vec<String> {
    let reader = live.reader();
    reader.suggest("").map(|hit| format!("{}: {}", hit.display(), hit.weight())).collect()
}

#[test]
fn changes_during_a_reload_apply_to_the_new_rows() {
    let live = LiveSearchBox::new(SearchBox::build([(1, "old", 1), (2, "sofa", 2)]).unwrap());
    let reload = live.start_reload();
    live.set_weight(1, 9).unwrap();
    live.remove(2).unwrap();
    live.set_weight(2, 8).unwrap();
    // Only the new rows have these two.
    live.remove(3).unwrap();
    live.set_weight(4, 7).unwrap();
    live.compact().unwrap();

    let table = [(1, "new", 1), (2, "sofa", 2), (3, "bed", 3), (4, "desk", 4)];
    reload.finish(SearchBox::build(table).unwrap()).unwrap();
    assert_eq!(rows(&live), ["new: 9", "desk: 7"]);
}

#[test]
fn of_two_reloads_the_one_that_started_later_wins() {
    for later_finishes_first in [false, true] {
        let live = LiveSearchBox::default();
        let mut reloads = [(live.start_reload(), lamps(2)), (live.start_reload(), lamps(1))];
        reloads.rotate_left(later_finishes_first.into());

        for (reload, table) in reloads {
            reload.finish(table).unwrap();
        }
        assert_eq!(rows(&live), ["lamp 0: 1"]);
    }
}

#[test]
fn a_change_that_the_new_rows_have_is_not_pending() {
    let live = LiveSearchBox::new(lamps(100));
    let reload = live.start_reload();
    live.upsert(100, ["lamp 100"], 1).unwrap();

    reload.finish(lamps(101)).unwrap();
    assert_eq!(live.changes(), 0);
}

#[test]
fn a_reload_leaves_no_rebuild_to_the_next_writer() {
    let live = LiveSearchBox::new(lamps(100));
    let reload = live.start_reload();
    (0..50).for_each(|id| assert_eq!(live.set_weight(id, 2), Ok(true)));

    reload.finish(lamps(100)).unwrap();
    assert_eq!(live.changes(), 0);
}

#[test]
fn a_reload_keeps_one_change_per_row_until_it_is_dropped() {
    let live = LiveSearchBox::new(lamps(10));
    let save = || (0..10).for_each(|id| live.upsert(id, [format!("lamp {id}")], 1).unwrap());
    // A thread's first change can allocate a slot for reading, and so can the first reload.
    save();
    drop(live.start_reload());

    let reload = live.start_reload();
    let recorded = measure(save).bytes_current;
    assert!(recorded > 0);
    assert_eq!(measure(save).bytes_current, 0);

    assert_eq!(measure(|| drop(reload)).bytes_current, -recorded);
    assert_eq!(measure(save).bytes_current, 0);
}
