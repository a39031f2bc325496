use crate::hash::sequence;
use crate::node::Node;
use crate::node_table::NodeTable;

/// Marks a slot without an owner. There are at most 2^22 nodes, so no index has this value.
const FREE: u32 = u32::MAX;

/// The order in which a node prefers the slots: `next`, `next + skip`, `next + 2 × skip`, and so
/// on, modulo the size of the table. The size is a prime, so every slot occurs once.
struct Preference {
    node: u32,
    next: u32,
    skip: u32,
    weight: u64,
    /// What the node has saved toward its next slot. Each round adds `weight`, and taking a slot
    /// costs the highest weight of all nodes.
    credit: u64,
}

/// Fills the table. The nodes take turns, and on its turn each node takes the free slot that it
/// prefers.
///
/// The nodes start one unit short of a turn, so that even the lightest gets a slot in the first
/// round.
pub(super) fn table(nodes: &NodeTable, slots: u32) -> Box<[u32]> {
    let turn_cost = nodes.nodes().iter().map(Node::weight).max().unwrap_or(0).into();
    let mut preferences: Vec<Preference> = nodes
        .weighted()
        .map(|(index, node)| {
            let mut random = sequence(node.label());
            let mut below = |end: u32| (random.next().unwrap_or(0) % u64::from(end)) as u32;
            let next = below(slots);
            let skip = below(slots - 1) + 1;
            let weight = node.weight().into();
            Preference { node: index, next, skip, weight, credit: turn_cost - 1 }
        })
        .collect();

    if preferences.is_empty() {
        return Box::default();
    }

    let mut table = vec![FREE; slots as usize];
    let mut free_slots = slots;
    loop {
        for preference in &mut preferences {
            preference.credit += preference.weight;
            if preference.credit < turn_cost {
                continue;
            }

            preference.credit -= turn_cost;
            while table[preference.next as usize] != FREE {
                preference.advance(slots);
            }

            table[preference.next as usize] = preference.node;
            free_slots -= 1;
            if free_slots == 0 {
                return table.into();
            }
        }
    }
}

impl Preference {
    fn advance(&mut self, slots: u32) {
        let next = self.next + self.skip;
        self.next = if next < slots { next } else { next - slots };
    }
}
