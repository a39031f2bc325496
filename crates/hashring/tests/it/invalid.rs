//! Tests that builders reject invalid options, and name the option in the error.

use voussoir_hashring::{ConfigError, Jump, Maglev, Node, Rendezvous, Ring, RingLayout};

use crate::common::named;

#[test]
fn invalid_rings_are_refused() {
    let option = |ring: Result<Ring, ConfigError>| ring.expect_err("invalid").option();
    let builder = Ring::builder;
    let twice = builder().nodes(["a", "b", "a"]).build().expect_err("invalid");
    assert_eq!(twice.option(), "id");
    assert!(twice.to_string().contains("`a`"), "{twice}");
    assert_eq!(option(builder().node("a").node(Node::new("b").with_label("a")).build()), "label");
    assert_eq!(option(builder().node("").build()), "id");
    assert_eq!(option(builder().node("x".repeat(1025)).build()), "id");
    assert_eq!(option(builder().node(Node::new("a").with_zone("x".repeat(1025))).build()), "zone");
    assert_eq!(option(builder().vnodes(0).build()), "vnodes");
    assert_eq!(option(builder().layout(RingLayout::Nginx).vnodes(100).build()), "vnodes");

    let heavy = Node::new("a").with_weight(u32::MAX);
    for layout in [RingLayout::Absolute, RingLayout::Nginx] {
        assert_eq!(option(builder().layout(layout).node(heavy.clone()).build()), "weight");
    }
    assert!(builder().layout(RingLayout::Ketama).node(heavy).build().is_ok());
}

/// The error names only the remedies that the layout allows.
#[test]
fn a_ring_with_too_many_points_says_what_to_change() {
    let heavy = Ring::builder().node(Node::new("a").with_weight(u32::MAX));
    let many = Ring::builder().nodes((0..110_000).map(|host| format!("{host}:11211")));

    for (options, remedy) in [
        (heavy.clone(), "so use smaller weights, or `vnodes` below 400"),
        (heavy.clone().vnodes(1), "so use smaller weights"),
        (heavy.layout(RingLayout::Nginx), "so use smaller weights"),
        (many.layout(RingLayout::Ketama), "so use fewer nodes"),
    ] {
        let error = options.build().unwrap_err().to_string();
        assert!(error.ends_with(remedy), "{error}");
    }
}

#[test]
fn adding_an_invalid_node_or_removing_an_unknown_node_is_an_error() {
    let ring = Ring::builder().node("a").build().expect("valid");
    assert_eq!(ring.with_node("a").expect_err("a duplicate").option(), "id");
    assert_eq!(
        ring.with_node(Node::new("b").with_label("a")).expect_err("a duplicate").option(),
        "label"
    );
    let heavy = ring.with_node(Node::new("b").with_weight(u32::MAX));
    assert_eq!(heavy.expect_err("too heavy").option(), "weight");
    let error = ring.without_node("b").expect_err("unknown");
    assert!(error.option() == "id" && error.to_string().contains("`b`"), "{error}");
}

#[test]
fn invalid_maglev_jump_and_rendezvous_options_are_refused() {
    for slots in [0, 1, 4, 65_536, 1 << 25] {
        assert!(Maglev::with_slots(["a"], slots).is_err(), "{slots}");
    }
    assert!(Maglev::with_slots(named(4), 3).is_err());
    assert!(Maglev::with_slots(named(3), 3).is_ok());
    let weighted = Jump::new([Node::new("a").with_weight(2)]);
    assert_eq!(weighted.unwrap_err().option(), "weight");
    assert_eq!(Rendezvous::new(["a", "a"]).unwrap_err().option(), "id");
}
