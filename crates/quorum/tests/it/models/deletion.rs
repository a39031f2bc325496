//! A key is deleted while a replica is down. Tombstones are removed, the replica returns, and replicas
//! synchronize.

use std::time::Duration;

use stateright::{Checker, Model, Property};
use voussoir_quorum::{DvvSet, Nanos, TombstoneGc, VectorClock};

const STAYS_DELETED: &str = "a deleted key does not come back";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Collect {
    WhenAllHaveIt,
    ByAge,
}

#[derive(Clone, Debug)]
struct World {
    collect: Collect,
    gc: TombstoneGc<usize>,
}

type Key = DvvSet<u8, u64>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    replicas: [Key; 3],
    hours: u8,
    deleted: Option<u8>,
    /// Whether a replica has repaired another one since it stored the tombstone.
    repaired: [[bool; 3]; 3],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Delete,
    Sync(usize, usize),
    Collect(usize),
    Hour,
}

impl Model for World {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut key = Key::new();
        key.put(&VectorClock::new(), &1, 7).expect("the first");
        vec![State {
            replicas: [(); 3].map(|()| key.clone()),
            hours: 0,
            deleted: None,
            repaired: Default::default(),
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.deleted.is_none() {
            actions.push(Action::Delete);
        }
        for (from, to) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)] {
            actions.push(Action::Sync(from, to));
        }
        actions.extend((0..3).map(Action::Collect));
        if state.hours < 3 {
            actions.push(Action::Hour);
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut state = state.clone();
        match action {
            Action::Delete => {
                let context = state.replicas[0].context().clone();
                state.replicas[0].delete(&context);
                state.deleted = Some(state.hours);
            }
            Action::Sync(from, to) => {
                let other = state.replicas[from].clone();
                state.replicas[to].sync(&other);
                state.repaired[from][to] |= is_tombstone(&other);
            }
            Action::Collect(at) => {
                let hour = |hours: u8| Nanos::from_secs(3600 * u64::from(hours));
                let (deleted, now) = (hour(state.deleted?), hour(state.hours));
                if !is_tombstone(&state.replicas[at]) {
                    return None;
                }
                let mut gc = self.gc.clone();
                for (node, &since) in state.repaired[at].iter().enumerate() {
                    gc.on_repaired(node, if since { now } else { deleted });
                }
                let others = match self.collect {
                    Collect::WhenAllHaveIt => vec![(at + 1) % 3, (at + 2) % 3],
                    Collect::ByAge => Vec::new(),
                };
                gc.check(now, deleted, &others).ok()?;
                state.replicas[at] = Key::new();
            }
            Action::Hour => state.hours += 1,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(STAYS_DELETED, |_, state: &State| {
            // If a replica has removed the tombstone while another still has the value, the next
            // synchronization brings the value back.
            let forgotten = state.replicas.iter().any(|key| key.context().is_empty());
            let alive = state.replicas.iter().any(|key| !key.is_empty());
            !(forgotten && alive)
        })]
    }
}

fn world(collect: Collect) -> World {
    let gc =
        TombstoneGc::new(Duration::from_secs(3600), Duration::from_secs(30 * 60)).expect("valid");
    World { collect, gc }
}

pub(crate) fn assert_stays_deleted(collect: Collect) {
    world(collect).checker().spawn_bfs().join().assert_no_discovery(STAYS_DELETED);
}

pub(crate) fn assert_resurrected(collect: Collect) {
    world(collect).checker().spawn_bfs().join().assert_any_discovery(STAYS_DELETED);
}

fn is_tombstone(set: &Key) -> bool {
    set.is_empty() && !set.context().is_empty()
}
