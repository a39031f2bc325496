//! Which types are `Send`, `Sync`, and `Copy` is part of the public API.

use voussoir_hashring::{
    Candidates, HashFunction, HashRange, Jump, Maglev, MigrationPlan, Move, Node, NodeList,
    PlacementBuilder, Rendezvous, Ring, RingLayout, Transfer,
};

const fn shared<T: Send + Sync + Unpin + 'static>() {}
const fn borrowed<T: Send + Sync + Unpin + Clone>() {}
const fn copy<T: Copy + Send + Sync + Unpin>() {}
const fn clone<T: Clone>() {}

const _: () = {
    shared::<Ring>();
    shared::<Maglev>();
    shared::<Jump>();
    shared::<Rendezvous>();
    shared::<Node>();
    shared::<MigrationPlan>();
    shared::<PlacementBuilder<Ring>>();

    borrowed::<Candidates<'_>>();
    borrowed::<NodeList<'_>>();

    copy::<HashFunction>();
    copy::<HashRange>();
    copy::<RingLayout>();
    copy::<Move<'_>>();
    copy::<Transfer<'_>>();

    clone::<Ring>();
    clone::<Maglev>();
    clone::<Jump>();
    clone::<Rendezvous>();
};
