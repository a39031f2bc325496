//! An exact queue leaves related rows as the same changes would, made one by one.

use std::assert_matches;
use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use test_support::{cases, size};
use tokio::time::sleep;
use voussoir_cache::write_behind::{
    BatchError, QueueError, Store, Write, WriteBehind, WriteBehindBuilder,
};
use voussoir_core::internal::Random;

use crate::support::{Mode, SEC, tokio_clock};

const MS: Duration = Duration::from_millis(1);
const ROOT: u32 = 0;

/// A key, and its new parent or `None` for a deletion.
type Change = (u32, Option<u32>);

/// Rows with a foreign key to their parent, whose deletions cascade.
#[derive(Clone, Default, PartialEq)]
struct Tree(BTreeMap<u32, u32>);

impl Tree {
    fn apply(&mut self, (key, parent): Change) -> Result<(), &'static str> {
        match parent {
            Some(parent) if parent != ROOT && !self.0.contains_key(&parent) => {
                return Err("foreign key");
            }
            Some(parent) => _ = self.0.insert(key, parent),
            None => {
                let before = self.clone();
                self.0.retain(|&row, _| !before.is_within(row, key));
            }
        }
        Ok(())
    }

    fn is_within(&self, row: u32, folder: u32) -> bool {
        // A queue that reorders changes can create a cycle, so limit the depth.
        let mut path = std::iter::successors(Some(row), |row| self.0.get(row).copied()).take(20);
        path.any(|row| row == folder)
    }
}

/// A store that applies each batch in a transaction.
#[derive(Clone, Default)]
struct Database(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    tree: Tree,
    batches: Vec<Vec<Change>>,
    /// How many of the next calls fail.
    failures: u32,
}

impl Store<u32, u32> for Database {
    type Error = &'static str;

    async fn write_batch(&self, writes: &[Write<u32, u32>]) -> Result<(), BatchError<Self::Error>> {
        sleep(2 * MS).await;
        let mut state = self.0.lock();
        if state.failures > 0 {
            state.failures -= 1;
            return Err("down".into());
        }

        let batch: Vec<_> = writes.iter().map(|write| (write.key, write.value)).collect();
        let mut tree = state.tree.clone();
        batch.iter().try_for_each(|&change| tree.apply(change))?;
        state.tree = tree;
        state.batches.push(batch);
        Ok(())
    }

    fn is_permanent(error: &Self::Error) -> bool {
        *error == "foreign key"
    }
}

fn build(options: WriteBehindBuilder<u32, u32>) -> (WriteBehind<u32, u32>, Database) {
    let database = Database::default();
    (options.clock(tokio_clock()).build(database.clone(), tokio::spawn).unwrap(), database)
}

fn make(queue: &WriteBehind<u32, u32>, (key, parent): Change) {
    parent.map_or_else(|| queue.delete(key), |parent| queue.put(key, parent)).unwrap();
}

/// Makes random changes, some of them invalid, and returns whether the tree ends as it should.
async fn ends_right(mode: Mode, seed: u64) -> bool {
    let mut random = Random::seeded(seed);
    let (queue, database) = build(mode.builder().batch_size(1 << random.below(5)));
    let mut expected = Tree::default();
    let mut invalid = Vec::new();

    for _ in 0..80 {
        let change = (1 + random.below(8), (random.below(5) > 0).then(|| random.below(9)));
        if change.1.is_some_and(|parent| expected.is_within(parent, change.0)) {
            continue;
        }
        if expected.apply(change).is_err() {
            invalid.push(change);
        }
        make(&queue, change);

        match random.below(16) {
            0 => database.0.lock().failures += 1,
            1..4 => sleep(random.up_to(50 * MS)).await,
            _ => {}
        }
    }

    let abandoned = queue.flush().await.err().map_or_default(|error| error.abandoned);
    let is_reported = abandoned.iter().map(|write| (write.key, write.value)).eq(invalid);
    database.0.lock().tree == expected && (is_reported || mode != Mode::Exact)
}

#[tokio::test(start_paused = true)]
async fn random_changes_leave_the_right_rows() {
    for seed in 0..cases(300, 20_000) {
        assert!(ends_right(Mode::Exact, seed).await, "seed {seed}");
    }
}

/// As a control, shows that the programs can tell the modes apart.
#[tokio::test(start_paused = true)]
async fn an_ordered_queue_leaves_wrong_rows() {
    let mut wrong = 0;
    for seed in 0..size(20, 20) {
        wrong += u32::from(!ends_right(Mode::Ordered, seed).await);
    }
    assert!(wrong > 2, "{wrong}");
}

#[tokio::test(start_paused = true)]
async fn a_file_survives_its_old_folder_only_in_an_exact_queue() {
    let [folder, file, attachment] = [1, 2, 3];
    for (mode, survives) in [(Mode::Exact, true), (Mode::Ordered, false)] {
        let (queue, database) = build(mode.builder());
        database.0.lock().tree = Tree([(folder, ROOT), (file, folder), (attachment, file)].into());

        queue.put(folder, ROOT).and(queue.put(file, ROOT)).and(queue.delete(folder)).unwrap();
        queue.flush().await.unwrap();
        assert_eq!(database.0.lock().tree.0.contains_key(&attachment), survives);
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_ends_at_a_repeated_key_and_does_not_wait_to_fill() {
    let (queue, database) = build(Mode::Exact.builder().interval(SEC));
    let first = vec![(1, Some(ROOT)), (2, Some(1))];
    let second = vec![(1, None), (3, Some(ROOT))];

    for &change in first.iter().chain(&second) {
        make(&queue, change);
        sleep(10 * MS).await;
    }
    assert_eq!(database.0.lock().batches, std::slice::from_ref(&first));

    sleep(SEC).await;
    assert_eq!(database.0.lock().batches, [first, second]);
}

#[tokio::test(start_paused = true)]
async fn each_change_of_a_key_takes_room_and_is_handed_back() {
    let (queue, database) = build(Mode::Exact.builder().batch_size(4).capacity(4));
    database.0.lock().failures = u32::MAX;

    let changes = [(1, Some(7)), (1, None), (2, Some(8)), (1, Some(9))];
    for (key, value) in changes {
        make(&queue, (key, value));
        assert_eq!(queue.get(&key, || ready(Err("not needed"))).await, Ok(value));
    }
    assert_matches!(queue.put(1, 0), Err(QueueError::Full { .. }));

    let error = queue.close(SEC).await.unwrap_err();
    assert_eq!((error.pending, queue.stats().pending), (4, 4));
    assert!(error.unwritten.iter().map(|write| (write.key, write.value)).eq(changes));
}

#[test]
fn an_exact_queue_refuses_merge() {
    let options = Mode::Exact.builder().merge(|sum, more| *sum += more);
    assert_eq!(options.clone().build(Database::default(), drop).unwrap_err().option(), "merge");
    assert!(options.ordered().build(Database::default(), drop).is_ok(), "the last mode counts");
}

#[test]
#[cfg(feature = "serde")]
fn a_file_cannot_ask_for_exact_and_unordered() {
    let read = |json| serde_json::from_str::<WriteBehindBuilder<u32, u32>>(json).unwrap();
    assert_eq!(read(r#"{"exact": true}"#), Mode::Exact.builder());

    let both = read(r#"{"exact": true, "ordered": false}"#);
    assert_eq!(both.build(Database::default(), drop).unwrap_err().option(), "ordered");
}
