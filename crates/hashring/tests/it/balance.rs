//! The figures for balance and memory in the documentation.

use voussoir_hashring::{HashFunction, Jump, Maglev, Node, Rendezvous, Ring};

use crate::common::{Placement, named};

/// Returns each node's share of the keys, divided by its share of the weights.
fn loads(placement: &dyn Placement) -> Vec<f64> {
    let total: u32 = placement.nodes().iter().map(Node::weight).sum();
    let shares = placement.shares().into_iter().zip(placement.nodes());
    shares.map(|(share, node)| share * f64::from(total) / f64::from(node.weight())).collect()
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
fn shares_follow_weights() {
    let nodes: Vec<Node> =
        named(12).zip(1..).map(|(node, n)| node.with_weight(1 + n % 4)).collect();
    let total: u32 = nodes.iter().map(Node::weight).sum();
    let rendezvous = Rendezvous::builder().nodes(nodes.clone()).build().expect("valid");
    for (share, node) in rendezvous.shares().iter().zip(rendezvous.nodes()) {
        let expected = f64::from(node.weight()) / f64::from(total);
        // 3.5 standard deviations of a sample of 2^16 keys.
        let tolerance = 3.5 * (expected / 65_536.0).sqrt();
        assert!((share - expected).abs() < tolerance, "{node:?}: {share} {expected}");
    }
    let ring = Ring::builder().nodes(nodes.clone()).build().expect("valid");
    assert!(load_deviation(&ring) < 0.07);
    let maglev = Maglev::builder().nodes(nodes).build().expect("valid");
    assert!(max_load(&maglev) < 1.001);
}

#[test]
fn loads_are_as_documented() {
    let ring = |vnodes, seed| {
        let hash = HashFunction::Xxh3 { seed };
        let ring = Ring::builder().nodes(named(1000)).vnodes(vnodes).hash(hash).build();
        ring.expect("valid")
    };
    let mean = |vnodes| (0..10).map(|seed| max_load(&ring(vnodes, seed))).sum::<f64>() / 10.0;
    assert!(mean(Ring::DEFAULT_VNODES) < 1.2 && mean(160) < 1.35);
    assert!(load_deviation(&ring(160, 0)) < 0.095);
    let maglev = Maglev::builder().nodes(named(1000)).build().expect("valid");
    assert!(max_load(&maglev) < 1.01);
    let jump = Jump::builder().nodes(named(100)).build().expect("valid");
    assert!(max_load(&jump) < 1.11);
}

#[test]
fn memory_is_as_documented() {
    let nodes = named(1000);
    let ring = Ring::builder().nodes(nodes.clone()).build().expect("valid");
    assert!(ring.memory_bytes() < 4600 * 1000, "{}", ring.memory_bytes());
    let maglev = Maglev::builder().nodes(nodes).build().expect("valid");
    assert_eq!(maglev.memory_bytes(), 655_373 * 4 + 1000 * size_of::<Node>());
}
