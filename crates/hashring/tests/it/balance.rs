//! Checks the figures that the documentation gives for load balance and memory use.

use std::collections::HashSet;

use allocation_counter::measure;
use voussoir_hashring::{Jump, Maglev, Node, Rendezvous, Ring};

use crate::common::{Placement, named};

/// Returns each node's share of the keys, divided by its share of the weights.
fn loads(placement: &dyn Placement) -> Vec<f64> {
    let shares = placement.shares();
    let total: u32 = shares.keys().map(|node| node.weight()).sum();
    shares.iter().map(|(node, share)| share * f64::from(total) / f64::from(node.weight())).collect()
}

fn max_load(placement: &dyn Placement) -> f64 {
    loads(placement).into_iter().fold(0.0, f64::max)
}

fn load_deviation(placement: &dyn Placement) -> f64 {
    let loads = loads(placement);
    let mean = loads.iter().sum::<f64>() / loads.len() as f64;
    (loads.iter().map(|load| (load - mean).powi(2)).sum::<f64>() / loads.len() as f64).sqrt()
}

#[test]
fn each_nodes_share_of_the_keys_is_roughly_proportional_to_its_weight() {
    let nodes: Vec<Node> =
        named(12).zip(1..).map(|(node, n)| node.with_weight(1 + n % 4)).collect();
    let total: u32 = nodes.iter().map(Node::weight).sum();
    let rendezvous = Rendezvous::new(nodes.clone()).expect("valid");

    for (node, share) in rendezvous.shares() {
        let expected = f64::from(node.weight()) / f64::from(total);
        // Allow 3.5 standard deviations, because the share is estimated from a sample of 100,000
        // keys.
        let tolerance = 3.5 * (expected / 100_000.0).sqrt();
        assert!((share - expected).abs() < tolerance, "{node:?}: {share} {expected}");
    }

    let ring = Ring::builder().nodes(nodes.clone()).build().expect("valid");
    assert!(load_deviation(&ring) < 0.07);
}

#[test]
fn keys_are_spread_over_the_nodes_as_evenly_as_documented() {
    let ring = |vnodes, seed| {
        let nodes = (0..1000).map(|n| format!("node-{seed}-{n}"));
        let ring = Ring::builder().nodes(nodes).vnodes(vnodes).build();
        ring.expect("valid")
    };

    let mean = |vnodes| (0..10).map(|seed| max_load(&ring(vnodes, seed))).sum::<f64>() / 10.0;
    assert!(mean(Ring::DEFAULT_VNODES) < 1.2 && mean(160) < 1.35);
    assert!(load_deviation(&ring(160, 0)) < 0.095);
    let jump = Jump::new(named(100)).expect("valid");
    assert!(max_load(&jump) < 1.11);
}

#[test]
fn ring_and_maglev_use_as_much_memory_as_documented() {
    let nodes: Vec<_> = named(1000).collect();
    let mut ring = None;
    let mut table = None;
    let of_ring = measure(|| ring = Ring::builder().nodes(nodes.clone()).build().ok());
    assert!((4300..4600).contains(&(of_ring.bytes_current / 1000)), "{of_ring:?}");
    let of_table = measure(|| table = Maglev::new(nodes.clone()).ok());
    assert_eq!(of_table.bytes_current.try_into(), Ok(65_537 * 4 + 1000 * size_of::<Node>()));
}

#[test]
fn a_key_prefix_makes_two_levels_of_sharding_independent() {
    let hosts = Jump::new(["a", "b", "c", "d"]).expect("valid");
    let disks = Jump::new(["sda", "sdb", "sdc", "sdd"]).expect("valid");
    let disks_in_use = |prefix: &str| {
        let place = |key: String| (hosts.get(&key), disks.get(&format!("{prefix}{key}")));
        (0..1_000).map(|n| place(format!("user:{n}"))).collect::<HashSet<_>>().len()
    };

    assert_eq!(disks_in_use(""), 4);
    assert_eq!(disks_in_use("disk:"), 16);
}
