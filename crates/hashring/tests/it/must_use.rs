//! Methods that return a changed copy must warn if their result is ignored. This file fails to
//! compile if one of those warnings is missing.

#![deny(unfulfilled_lint_expectations)]

use voussoir_hashring::{ConfigError, Node, Ring};

#[expect(dead_code, reason = "only the compiler checks this function")]
fn ignore_copies(ring: &Ring) -> Result<(), ConfigError> {
    #[expect(unused_must_use)]
    ring.with_node("a")?;

    #[expect(unused_must_use)]
    ring.without_node("a")?;

    #[expect(unused_must_use)]
    ring.without_node("a").unwrap();

    #[expect(unused_must_use)]
    ring.diff(ring)?;

    #[expect(unused_must_use)]
    Ring::builder().node("a");

    #[expect(unused_must_use)]
    Node::new("a").with_weight(2);

    #[expect(unused_must_use)]
    Node::new("a").with_zone("east");

    #[expect(unused_must_use)]
    Node::new("a").with_label("b");

    Ok(())
}
