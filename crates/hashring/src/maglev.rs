mod fill;

use alloc::boxed::Box;
use alloc::format;
use alloc::sync::Arc;
use core::fmt;

use voussoir_core::ConfigError;

use crate::builder::PlacementBuilder;
use crate::candidates::Order;
use crate::hash::HashFunction;
use crate::node::Node;
use crate::node_table::NodeTable;
use crate::placement::placement_methods;

/// Maglev hashing, for spreading requests or connections over servers.
///
/// A lookup reads one slot of a table, which is faster than any other algorithm here. The nodes own
/// almost equal numbers of slots, in proportion to their weights. When a node joins or leaves, 0.2% to
/// 1% of the keys move between other nodes as well. To store data, use a [`Ring`](crate::Ring) instead.
///
/// The algorithm is from Eisenbud and others, "Maglev: a fast and reliable software network load
/// balancer" (NSDI 2016).
///
/// ```
/// # mod voussoir { pub mod hashring { pub use voussoir_hashring::*; } }
/// use voussoir::hashring::Maglev;
///
/// let servers = Maglev::builder().nodes(["a", "b", "c"]).build()?;
/// assert!(servers.get(b"198.51.100.7:443").is_some());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Maglev {
    /// The index of the owner of each slot.
    table: Box<[u32]>,
    nodes: Arc<NodeTable>,
    hash: HashFunction,
}

/// The default number of slots by the largest number of nodes that it is for. All sizes are primes and
/// give each node at least 100 slots, so that loads differ by at most 1%. The paper uses the first two.
const DEFAULT_SLOTS: [(usize, u32); 3] = [(655, 65_537), (6_553, 655_373), (usize::MAX, 6_553_621)];

const MAX_SLOTS: u32 = 1 << 24;

impl Maglev {
    /// Creates a builder.
    pub fn builder() -> PlacementBuilder<Self> {
        PlacementBuilder::new()
    }

    /// Returns the owner of each slot, for example to program a load balancer in hardware or eBPF.
    ///
    /// The slot of a hash is `(hash as u128 * slots as u128) >> 64`, where `slots` is the length of the
    /// table. The table is empty if no node has a weight above 0.
    ///
    /// ```
    /// # mod voussoir { pub mod hashring { pub use voussoir_hashring::*; } }
    /// use voussoir::hashring::Maglev;
    ///
    /// let servers = Maglev::builder().nodes(["a", "b", "c"]).build()?;
    /// let mut table = servers.table();
    /// assert_eq!(table.len(), 65_537);
    ///
    /// let hash = servers.hash_function().hash(b"198.51.100.7:443");
    /// let slot = (hash as u128 * table.len() as u128) >> 64;
    /// assert_eq!(table.nth(slot as usize), servers.get(b"198.51.100.7:443"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn table(&self) -> impl ExactSizeIterator<Item = &Node> + Clone {
        self.table.iter().map(|&owner| self.nodes.node(owner))
    }

    /// Returns the heap memory of the table and its nodes in bytes, without the nodes' texts.
    pub fn memory_bytes(&self) -> usize {
        size_of_val(&*self.table) + size_of_val(self.nodes())
    }

    #[inline]
    fn slot(&self, hash: u64) -> usize {
        ((u128::from(hash) * self.table.len() as u128) >> 64) as usize
    }

    #[inline]
    fn owner(&self, hash: u64) -> Option<u32> {
        self.table.get(self.slot(hash)).copied()
    }

    #[inline]
    fn order(&self, hash: u64) -> Order<'_> {
        Order::Slots(&self.table, self.slot(hash))
    }
}

placement_methods!(Maglev);

impl fmt::Debug for Maglev {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("Maglev");
        debug.field("nodes", &self.nodes).field("hash", &self.hash);
        debug.field("slots", &self.table.len()).finish_non_exhaustive()
    }
}

impl PlacementBuilder<Maglev> {
    /// Sets the number of slots, which must be a prime. The default gives each node at least 100.
    ///
    /// Changing the number of slots moves most keys.
    pub fn slots(self, slots: u32) -> Self {
        Self { size: Some(slots), ..self }
    }

    /// Builds the table in O(slots × log slots).
    ///
    /// # Errors
    ///
    /// Returns an error if the number of slots is not a prime between the number of nodes and 2^24, if
    /// two nodes have the same id or label, if a text is too long, or if the hash function has only
    /// 32 bits.
    pub fn build(self) -> Result<Maglev, ConfigError> {
        let hash = self.hash_64_bit()?;
        let nodes = NodeTable::sorted(self.nodes)?;
        let count = nodes.weighted_count();
        let default = DEFAULT_SLOTS.iter().find(|(max_nodes, _)| count <= *max_nodes);
        let slots = self.size.or(default.map(|size| size.1)).unwrap_or(MAX_SLOTS);
        let min = count.max(2) as u32;
        if !(min..=MAX_SLOTS).contains(&slots) || !is_prime(slots) {
            return Err(ConfigError::new(
                "slots",
                slots,
                format!("a prime from {min} to {MAX_SLOTS}"),
            ));
        }
        Ok(Maglev { table: fill::table(&nodes, hash, slots), nodes: Arc::new(nodes), hash })
    }
}

fn is_prime(number: u32) -> bool {
    number >= 2 && (2..=number.isqrt()).all(|divisor| !number.is_multiple_of(divisor))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_sizes_are_primes_with_a_hundred_slots_per_node() {
        for (nodes, slots) in DEFAULT_SLOTS {
            assert!(is_prime(slots), "{slots}");
            assert!(nodes == usize::MAX || slots as usize >= 100 * nodes);
        }
        assert!(!is_prime(0) && !is_prime(1) && !is_prime(65_537 * 3) && is_prime(2));
    }
}
