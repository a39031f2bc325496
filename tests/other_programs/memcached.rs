//! Checks what the documentation of `RingLayout::Ketama` says about compatibility with Python's
//! uhashring. The comparison with libmemcached is in `crates/hashring`.

use std::process::Command;

use voussoir::hashring::{Node, Ring, RingLayout};

use crate::process::{require, run};

const KEYS: usize = 1_000;

/// Returns, for each number of nodes in `sizes`, how many keys uhashring and our ring assign to the
/// same node.
fn agreement(sizes: &[usize], options: &str, label_suffix: &str) -> Vec<usize> {
    let script = format!(
        "from uhashring import HashRing
for size in {sizes:?}:
    ring = HashRing([f'cache-{{n}}:11211' for n in range(size)], {options})
    print(*(ring.get_node(str(key)) for key in range({KEYS})))"
    );

    let count_equal = |(&size, owners): (&usize, String)| {
        let ids = (0..size).map(|n| format!("cache-{n}:11211"));
        let nodes = ids.map(|id| Node::new(&id).with_label(id + label_suffix));
        let ring = Ring::builder().layout(RingLayout::Ketama).nodes(nodes).build().unwrap();

        let owners = owners.split(' ').enumerate();
        owners.filter(|(key, owner)| ring.get(&key.to_string()).unwrap().id() == *owner).count()
    };
    sizes.iter().zip(run(&mut Command::new("python3"), &script)).map(count_equal).collect()
}

#[test]
fn uhashring_agrees_with_our_ring_under_the_documented_conditions() {
    let Some(()) = require(&["python3", "-c", "import uhashring"]) else { return };
    let ketama = "hash_fn='ketama'";
    let sizes: Vec<_> = (1..=24).collect();
    assert_eq!(agreement(&sizes, ketama, ":11211"), [KEYS; 24]);

    assert!(!agreement(&[25, 50], ketama, ":11211").contains(&KEYS));
    assert!(agreement(&[3], ketama, "")[0] < KEYS / 2);
    assert!(agreement(&[3], "", ":11211")[0] < KEYS / 2);
}
