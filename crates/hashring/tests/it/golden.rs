//! Placements that must never change: those of other programs and our own.

use std::fmt::Write as _;

use voussoir_hashring::{HashFunction, Jump, Maglev, Node, Rendezvous, Ring, RingLayout};

use crate::common::Placement;

/// Checks a file in which each list of nodes is followed by keys with their owners. Returns the number
/// of keys.
fn check(file: &str, layout: RingLayout) -> usize {
    let mut ring = None;
    let mut keys = 0;
    for line in file.lines().filter(|line| !line.starts_with('#')) {
        if let Some(nodes) = line.strip_prefix("nodes ") {
            let node = |text: &str| {
                let (id, weight) = text.split_once('=').expect("a weight");
                Node::new(id).with_weight(weight.parse().expect("a number"))
            };
            let built = Ring::builder().layout(layout).nodes(nodes.split(' ').map(node)).build();
            ring = Some(built.expect("valid"));
        } else {
            let (key, owner) = line.split_once('\t').expect("a key and its owner");
            let ring = ring.as_ref().expect("nodes first");
            assert_eq!(ring.get(key.as_bytes()).map(Node::id), Some(owner), "{key} in {ring:?}");
            keys += 1;
        }
    }
    keys
}

#[test]
fn ketama_places_keys_like_libmemcached() {
    assert_eq!(check(include_str!("golden/ketama.tsv"), RingLayout::Ketama), 1000);
}

#[test]
fn nginx_places_keys_like_nginx() {
    assert_eq!(check(include_str!("golden/nginx.tsv"), RingLayout::Nginx), 800);
}

/// libmemcached gives a light server no points at all.
#[test]
fn ketama_leaves_a_light_node_without_points_like_libmemcached() {
    let nodes = [Node::new("light"), Node::new("heavy").with_weight(1000)];
    let ring = Ring::builder().layout(RingLayout::Ketama).nodes(nodes).build().expect("valid");
    assert!(ring.points().all(|(_, node)| node.id() == "heavy"));
    assert_eq!(ring.replicas(b"key", 2).len(), 1);
}

fn nodes() -> Vec<Node> {
    let node = |n: u32| {
        let node = Node::new(format!("node-{n}")).with_weight(1 + n % 3);
        if n.is_multiple_of(2) { node.with_zone(format!("zone-{}", n % 4)) } else { node }
    };
    (0..10)
        .map(node)
        .chain([Node::new("ünïcode").with_label("seat 7"), Node::new("idle").with_weight(0)])
        .collect()
}

fn placements() -> Vec<(String, Box<dyn Placement>)> {
    let unweighted = || nodes().into_iter().map(|node| node.with_weight(1));
    let mut all: Vec<(String, Box<dyn Placement>)> = Vec::new();
    for hash in [
        HashFunction::XXH3,
        HashFunction::Xxh3 { seed: 42 },
        HashFunction::Murmur3 { seed: 0 },
        HashFunction::Murmur3 { seed: 7 },
    ] {
        let ring = Ring::builder().hash(hash).vnodes(40).nodes(nodes()).build();
        all.push((format!("ring {hash}"), Box::new(ring.expect("valid"))));
        let maglev = Maglev::builder().hash(hash).slots(1009).nodes(nodes()).build();
        all.push((format!("maglev {hash}"), Box::new(maglev.expect("valid"))));
        let jump = Jump::builder().hash(hash).nodes(unweighted()).build();
        all.push((format!("jump {hash}"), Box::new(jump.expect("valid"))));
        let rendezvous = Rendezvous::builder().hash(hash).nodes(nodes()).build();
        all.push((format!("rendezvous {hash}"), Box::new(rendezvous.expect("valid"))));
        let equals = Rendezvous::builder().hash(hash).nodes(unweighted()).build();
        all.push((format!("rendezvous of equals {hash}"), Box::new(equals.expect("valid"))));
    }
    all
}

/// Compares `actual` with a file in the repository. With `VOUSSOIR_BLESS=1`, it writes the file instead:
/// use this only for new algorithms, because every changed line moves somebody's data.
fn assert_unchanged(name: &str, actual: &[u8]) {
    let path = format!("{}/tests/it/golden/{name}", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("VOUSSOIR_BLESS").is_some() {
        std::fs::write(&path, actual).expect("writable");
    }
    let expected = std::fs::read(&path).expect("a golden file");
    assert!(expected == actual, "the placement differs from {name}");
}

#[test]
fn placements_are_the_same_as_in_the_first_version() {
    let mut text = String::from("# Each key's first three candidates.\n");
    let long_key = "a key that is longer than the short path of every hash";
    for (name, placement) in placements() {
        writeln!(text, "{name}").expect("text");
        let mut add = |name: &str, key: &[u8]| {
            let ids: Vec<_> = placement.candidates(key).take(3).map(Node::id).collect();
            writeln!(text, "{name}\t{}", ids.join(" ")).expect("text");
        };
        for key in ["", "a", "user:42", long_key] {
            add(key, key.as_bytes());
        }
        for key in 0..30_u32 {
            add(&format!("{key} in 4 bytes"), &key.to_le_bytes());
        }
    }
    assert_unchanged("placements.tsv", text.as_bytes());
}

#[test]
fn fingerprints_are_the_same_as_in_the_first_version() {
    let hash = HashFunction::Xxh3 { seed: 42 };
    let ring = Ring::builder().hash(hash).vnodes(40).nodes(nodes()).build().expect("valid");
    assert_eq!(ring.fingerprint(), 0x7102_FDF7_CE7A_2A2D);
}

/// Vectors from the tests of other implementations, and two from the program in the paper.
#[test]
fn jump_chooses_the_same_buckets_as_other_implementations() {
    for (hash, buckets, bucket) in [
        (1, 1, 0),
        (42, 57, 43),
        (0xDEAD_10CC, 1, 0),
        (0xDEAD_10CC, 666, 361),
        (256, 1_024, 520),
        (0, 1_000_000, 0),
        (u64::MAX, 65_536, 18_311),
    ] {
        assert_eq!(Jump::bucket(hash, buckets), Some(bucket), "{hash} among {buckets}");
    }
    assert_eq!(Jump::bucket(1, 0), None);
}
