//! A write for a replica that is down. A fallback stores a hint, can crash at any moment, and hands
//! the hint over. After a crash, it has only what was on disk.

use stateright::{Checker, Model, Property};
use voussoir_quorum::{
    HintStore, Hints, Nanos, Quorum, ReplicaSet, WriteOp, WriteOutcome, WriteStep,
};

const LOST: &str = "no acknowledged write is lost";
const DELIVERED: &str = "the hint arrives";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Ack {
    AfterStored,
    BeforeStored,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Delete {
    AfterAcknowledged,
    WhenSent,
}

#[derive(Clone, Debug)]
struct World {
    ack: Ack,
    delete: Delete,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
struct State {
    write: WriteOp,
    committed: bool,
    /// Whether the fallback has received, acknowledged, stored, and sent the hint.
    received: bool,
    acked: bool,
    stored: bool,
    under_way: bool,
    deliveries: u8,
    crashes: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Store,
    Ack,
    Send,
    Deliver,
    Lose,
    Crash,
}

/// Returns whether a real `HintStore` still has a hint, depending on whether the target
/// acknowledged it.
fn still_stored(acknowledged: bool) -> bool {
    let mut hints = HintStore::new();
    hints.push(Nanos::ZERO, "replica", (), 1).expect("it fits");
    let (id, ()) = hints.pending(Nanos::ZERO, &"replica").next().expect("just added");
    if acknowledged {
        assert_eq!(hints.acknowledge(&"replica", id), 1);
        assert_eq!(hints.acknowledge(&"replica", id), 0, "acknowledging twice has no effect");
    }
    !hints.is_empty()
}

impl Model for World {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut write = WriteOp::new(&Quorum::majority(1).expect("valid")).hints(Hints::Count, 1);
        // The replica is down, so that the write depends on the fallback.
        let step = write.start(ReplicaSet::one(1));
        assert_eq!(step, WriteStep::Send(ReplicaSet::one(1)));
        vec![State {
            write,
            committed: false,
            received: true,
            acked: false,
            stored: false,
            under_way: false,
            deliveries: 0,
            crashes: 0,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let may_ack = match self.ack {
            Ack::AfterStored => state.stored,
            Ack::BeforeStored => state.received,
        };

        if state.received && !state.stored && state.deliveries == 0 {
            actions.push(Action::Store);
        }
        if may_ack && !state.acked {
            actions.push(Action::Ack);
        }
        if state.stored && !state.under_way {
            actions.push(Action::Send);
        }
        if state.under_way {
            actions.extend([Action::Deliver, Action::Lose]);
        }
        if state.crashes < 2 {
            actions.push(Action::Crash);
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut state = state.clone();
        match action {
            Action::Store => state.stored = true,
            Action::Ack => {
                state.acked = true;
                let step = state.write.on_ack(1);
                state.committed |= matches!(step, WriteStep::Done(WriteOutcome::Committed { .. }));
            }
            Action::Send => {
                state.under_way = true;
                if self.delete == Delete::WhenSent {
                    state.stored = still_stored(true);
                }
            }
            // The replica has the hint. If its acknowledgement is lost, the hint is sent again.
            Action::Deliver => {
                state.under_way = false;
                state.deliveries = 1;
                if state.crashes == 0 {
                    state.stored = still_stored(true);
                }
            }
            Action::Lose => {
                state.under_way = false;
            }
            // The fallback loses its memory, but not its disk or messages on the network.
            Action::Crash => {
                state.crashes += 1;
                state.received = false;
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(LOST, |_, state: &State| {
                let somewhere =
                    state.stored || state.received || state.under_way || state.deliveries > 0;
                !state.committed || somewhere
            }),
            Property::sometimes(DELIVERED, |_, state: &State| {
                state.committed && state.deliveries > 0
            }),
        ]
    }
}

pub(crate) fn assert_never_lost(ack: Ack, delete: Delete) {
    let checker = World { ack, delete }.checker().spawn_bfs().join();
    checker.assert_no_discovery(LOST);
    checker.assert_any_discovery(DELIVERED);
}

pub(crate) fn assert_lost(ack: Ack, delete: Delete) {
    World { ack, delete }.checker().spawn_bfs().join().assert_any_discovery(LOST);
}
