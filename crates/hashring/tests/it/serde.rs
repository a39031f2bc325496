//! Rings in configuration files.

use voussoir_hashring::{HashFunction, Node, Ring, RingConfig, RingLayout};

#[test]
fn configurations_are_readable_json() {
    let hash = HashFunction::Xxh3 { seed: 7 };
    let nodes = vec![Node::new("a"), Node::new("b").with_zone("z").with_label("c").with_weight(3)];
    let ring = Ring::builder().hash(hash).vnodes(5).nodes(nodes.clone()).build().expect("valid");
    let config = RingConfig { nodes, hash: Some(hash), vnodes: Some(5), ..RingConfig::default() };
    let text = serde_json::to_string(&config).expect("text");
    let options = r#""hash":"xxh3 seed 7","layout":"absolute","vnodes":5"#;
    let nodes = r#"[{"id":"a","weight":1},{"id":"b","weight":3,"zone":"z","label":"c"}]"#;
    assert_eq!(text, format!(r#"{{"nodes":{nodes},{options}}}"#));
    let parsed: RingConfig = serde_json::from_str(&text).expect("the same text");
    assert_eq!(parsed.builder().build().expect("valid"), ring);

    for (from, to) in [("absolute", "relative"), ("xxh3 seed 7", "xxh3 seed x")] {
        let invalid = text.replacen(from, to, 1);
        assert!(serde_json::from_str::<RingConfig>(&invalid).is_err(), "{invalid}");
    }
}

#[test]
fn nodes_and_options_have_defaults() {
    let node: Node = serde_json::from_str(r#"{"id":"a","zone":"eu"}"#).expect("valid");
    assert_eq!(node, Node::new("a").with_zone("eu"));
    assert!(serde_json::from_str::<Node>(r#"{"id":"a","wieght":2}"#).is_err());

    let text = r#"{"nodes":[{"id":"a:1"}],"layout":"ketama"}"#;
    let config: RingConfig = serde_json::from_str(text).expect("valid");
    assert_eq!((config.layout, config.vnodes), (RingLayout::Ketama, None));
    assert_eq!(config.builder().build().expect("valid").points().count(), 160);
    assert!(serde_json::from_str::<RingConfig>(r#"{"vnode":1}"#).is_err());
}
