//! Placing keys on nodes, compared with `pingora-ketama`, `hashring`, `maglev`, `jumphash`, and
//! `hrw-hash`.
//!
//! Keys have 16 bytes, and the timings include hashing them. In the timed cases, rings have 160
//! virtual nodes per node, as in pingora and nginx, and the other crates use `foldhash` if they
//! accept a hasher.

use core::hash::{BuildHasher, Hash};
use core::hint::black_box;
use core::net::{Ipv4Addr, SocketAddr};

use foldhash::fast::FixedState;
use hashring::HashRing;
use hrw_hash::HrwNodes;
use jumphash::CustomJumpHasher;
use maglev::ConsistentHasher;
use pingora_ketama::{Bucket, Continuum};
use voussoir::hashring::{Jump, Maglev, Node, Rendezvous, Ring};

use super::Area;
use crate::harness::case::{Case, Computed, Contestant, Figure, Timed};
use crate::harness::row::Unit;
use crate::inputs::{Inputs, Requests, numbers};
use crate::ring_load;

/// The benchmarks of consistent hashing.
pub const AREA: Area = Area { name: "hashring", about: "placement of keys on nodes", cases };

const VNODES: u32 = 160;

type Key = [u8; 16];

fn cases(inputs: &Inputs) -> Vec<Case> {
    let keys = numbers(inputs.small).iter().map(|&number| key(number)).collect();
    let keys = &Requests::uniform(keys);

    let mut cases: Vec<Case> = Vec::new();
    for nodes in [10, 100, 1000] {
        cases.push(look_up(keys, nodes).into());
        cases.push(replicas(keys, nodes).into());
        cases.push(maglev(keys, nodes).into());
    }

    cases.push(jump(keys, 100).into());
    cases.push(rendezvous(keys, 100).into());
    cases.push(build_ring(1000).into());
    cases.push(build_maglev(1000).into());
    cases.push(memory(1000).into());
    cases.extend(imbalance().map(Case::from));
    cases
}

/// Returns the number as 16 hexadecimal digits.
fn key(number: u64) -> Key {
    let mut key = [0; 16];
    key.copy_from_slice(format!("{number:016x}").as_bytes());
    key
}

fn named(nodes: u32) -> Vec<Node> {
    (0..nodes).map(|node| Node::new(format!("node-{node:04}"))).collect()
}

fn ring(nodes: u32) -> Ring {
    Ring::builder().nodes(named(nodes)).vnodes(VNODES).build().expect("valid options")
}

/// Creates a Maglev table of the size that the `maglev` crate would choose, which is the first
/// prime above 100 slots per node.
fn table(nodes: Vec<Node>) -> Maglev {
    let slots = match nodes.len() {
        10 => 1_009,
        100 => 10_007,
        _ => 100_003,
    };
    Maglev::with_slots(nodes, slots).expect("valid options")
}

fn continuum(nodes: u32) -> Continuum {
    let address = |node| SocketAddr::from((Ipv4Addr::from(0x0A00_0000 + node), 11211));
    let buckets: Vec<_> = (0..nodes).map(|node| Bucket::new(address(node), 1)).collect();
    Continuum::new(&buckets)
}

/// Creates a ring with the `hashring` crate, which needs a separate entry for each virtual node.
fn hash_ring(nodes: u32) -> HashRing<(u32, u32), FixedState> {
    let mut ring = HashRing::with_hasher(FixedState::default());
    ring.batch_add(
        (0..nodes).flat_map(|node| (0..VNODES).map(move |vnode| (node, vnode))).collect(),
    );
    ring
}

fn ours<P: Send + Sync + 'static>(
    keys: &Requests<Key>,
    placement: P,
    get: impl for<'a> Fn(&'a P, &[u8]) -> Option<&'a Node> + Send + Sync + 'static,
) -> Contestant {
    keys.contestant("voussoir", move |key| black_box(get(&placement, key)).is_some())
}

fn look_up(keys: &Requests<Key>, nodes: u32) -> Timed {
    let continuum = continuum(nodes);
    let hash_ring = hash_ring(nodes);
    let peers = vec![
        keys.contestant("pingora-ketama", move |key| black_box(continuum.node(key)).is_some()),
        keys.contestant("hashring", move |key| black_box(hash_ring.get(key)).is_some()),
    ];
    Timed::new(format!("look-up, {nodes} nodes"), ours(keys, ring(nodes), Ring::get), peers)
        .single()
}

fn replicas(keys: &Requests<Key>, nodes: u32) -> Timed {
    let ring = ring(nodes);
    let continuum = continuum(nodes);
    let ours =
        keys.contestant("voussoir", move |key| ring.replicas(key, 3).map(black_box).count() == 3);

    // pingora's iterator can return the same node several times, so filter out duplicates, as its
    // users have to.
    let pingora = keys.contestant("pingora-ketama", move |key| {
        let mut found = [None; 3];
        let mut count = 0;
        for node in continuum.node_iter(key) {
            if !found[..count].contains(&Some(node)) {
                found[count] = Some(node);
                count += 1;
                if count == 3 {
                    break;
                }
            }
        }
        black_box(found)[2].is_some()
    });

    Timed::new(format!("3 replicas, {nodes} nodes"), ours, vec![pingora]).single().allocations()
}

fn maglev(keys: &Requests<Key>, nodes: u32) -> Timed {
    let peer = maglev::Maglev::with_hasher(0..nodes, FixedState::default());
    let peer = keys.contestant("maglev", move |key| black_box(peer.get(key)).is_some());
    let ours = ours(keys, table(named(nodes)), Maglev::get);
    Timed::new(format!("Maglev look-up, {nodes} nodes"), ours, vec![peer]).single()
}

fn jump(keys: &Requests<Key>, nodes: u32) -> Timed {
    let jump = Jump::new(named(nodes)).expect("valid options");
    let peer = CustomJumpHasher::new(FixedState::default().build_hasher());
    let peer = keys.contestant("jumphash", move |key| black_box(peer.slot(key, nodes)) < nodes);
    Timed::new(format!("jump look-up, {nodes} nodes"), ours(keys, jump, Jump::get), vec![peer])
        .single()
}

fn rendezvous(keys: &Requests<Key>, nodes: u32) -> Timed {
    let rendezvous = Rendezvous::new(named(nodes)).expect("valid options");
    let peer = HrwNodes::with_build_hasher(FixedState::default(), 0..nodes);
    let peer = keys.contestant("hrw-hash", move |key| black_box(peer.sorted(key).next()).is_some());
    let name = format!("rendezvous look-up, {nodes} nodes");
    Timed::new(name, ours(keys, rendezvous, Rendezvous::get), vec![peer]).single()
}

fn building<T>(name: &str, build: impl Fn() -> T + Send + Sync + 'static) -> Contestant {
    Contestant::each(name, move |_| {
        black_box(build());
        true
    })
}

fn build_ring(nodes: u32) -> Timed {
    let ours = building("voussoir", move || ring(nodes));
    let peers = vec![
        building("pingora-ketama", move || continuum(nodes)),
        building("hashring", move || hash_ring(nodes)),
    ];
    Timed::new(format!("build, {nodes} nodes"), ours, peers).single()
}

fn build_maglev(nodes: u32) -> Timed {
    let ours = building("voussoir", move || table(named(nodes)));
    let peer =
        building("maglev", move || maglev::Maglev::with_hasher(0..nodes, FixedState::default()));
    Timed::new(format!("Maglev build, {nodes} nodes"), ours, vec![peer]).single()
}

fn memory(nodes: u32) -> Computed {
    let entries = nodes as usize;
    Computed {
        name: format!("memory per node, {nodes} nodes"),
        unit: Unit::BytesPerEntry,
        ours: Figure::memory("voussoir", entries, move || ring(nodes)),
        peers: vec![
            Figure::memory("pingora-ketama", entries, move || continuum(nodes)),
            Figure::memory("hashring", entries, move || hash_ring(nodes)),
        ],
    }
}

/// Computes the load of the busiest of 1,000 nodes, relative to the average. For our ring, the
/// figure is exact. The other figures are estimated from four million keys, and sampling noise
/// makes them about 3% too high.
fn imbalance() -> [Computed; 3] {
    let computed = |name: &str, ours: Figure, peers: Vec<Figure>| Computed {
        name: format!("imbalance, 1000 nodes, {name}"),
        unit: Unit::PeakToAverage,
        ours,
        peers,
    };
    let exact = |ring: fn() -> Ring| Figure::new("voussoir", move || ring_load::peak(&ring()));

    [
        computed(
            "160 virtual nodes",
            exact(|| ring(1000)),
            vec![Figure::new("pingora-ketama", || {
                let ring = continuum(1000);
                busiest(|key| ring.node(key))
            })],
        ),
        computed(
            "defaults",
            exact(|| Ring::builder().nodes(named(1000)).build().expect("valid options")),
            Vec::new(),
        ),
        computed(
            "Maglev",
            Figure::new("voussoir", maglev_peak),
            vec![Figure::new("maglev", || {
                let table = maglev::Maglev::new(0..1000_u32);
                busiest(|key| table.get(key).copied())
            })],
        ),
    ]
}

fn busiest<N: Eq + Hash>(owner: impl Fn(&Key) -> N) -> f64 {
    let mut counts = std::collections::HashMap::new();
    for &number in numbers(4_000_000).iter() {
        *counts.entry(owner(&key(number))).or_insert(0_u32) += 1;
    }
    f64::from(counts.into_values().max().unwrap_or(0)) / 4000.0
}

fn maglev_peak() -> f64 {
    let maglev = Maglev::new(named(1000)).expect("valid options");
    busiest(|key| maglev.get(key))
}
