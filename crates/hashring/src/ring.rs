mod change;
mod diff;

use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;

use voussoir_core::ConfigError;
use xxhash_rust::xxh3::Xxh3Default;

use crate::builder::PlacementBuilder;
use crate::candidates::Order;
use crate::hash::HashFunction;
use crate::layout::RingLayout;
use crate::node::Node;
use crate::node_table::NodeTable;
use crate::placement::placement_methods;
use crate::points::Points;
use crate::range::HashRange;

/// A consistent hash ring, for storing data on nodes that come and go.
///
/// Every node has several points, called virtual nodes, on a circle of 2^64 hashes. The next point
/// clockwise from the hash of a key determines the owner of the key. A new node therefore takes keys
/// from all other nodes, and no keys move between the others.
///
/// Rings are immutable: [`add`](Self::add), [`remove`](Self::remove), and [`reweight`](Self::reweight)
/// return a new ring, and [`diff`](Self::diff) returns the exact ranges that move. Two rings with the
/// same nodes and options are equal, regardless of the order in which the nodes were added.
///
/// A lookup takes O(1) for any number of nodes. Each point needs 12 to 16 bytes, so a node with the
/// default of 400 points needs about 4.3 KiB.
///
/// ```
/// # mod voussoir { pub mod hashring { pub use voussoir_hashring::*; } }
/// use voussoir::hashring::{Node, Ring};
///
/// let ring = Ring::builder().nodes(["a", "b"]).node(Node::new("c").with_weight(2)).build()?;
/// let owner = ring.get(b"user:42");
/// let copies = ring.replicas(b"user:42", 2);
/// assert_eq!(copies.first().copied(), owner);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Ring {
    nodes: Arc<NodeTable>,
    points: Points,
    hash: HashFunction,
    layout: RingLayout,
    vnodes: u32,
}

impl Ring {
    /// The default number of points for each unit of weight.
    ///
    /// With 1,000 nodes, the busiest typically owns 17% more keys than it should, and 22% more in 1 of
    /// 100 rings. With 160 points, as in ketama and nginx, these values are 28% and 40%. To halve the
    /// excess, use four times as many points.
    pub const DEFAULT_VNODES: u32 = 400;

    /// Creates a builder.
    pub fn builder() -> PlacementBuilder<Self> {
        PlacementBuilder::new()
    }

    fn new(
        nodes: Vec<Node>,
        hash: HashFunction,
        layout: RingLayout,
        vnodes: u32,
    ) -> Result<Self, ConfigError> {
        let nodes = Arc::new(NodeTable::sorted(nodes)?);
        let points = layout.points(&nodes, hash, vnodes)?;
        Ok(Self { nodes, points, hash, layout, vnodes })
    }

    /// Returns the node with this id.
    pub fn node(&self, id: &str) -> Option<&Node> {
        self.nodes.index_of(id).map(|index| &self.nodes()[index])
    }

    /// Returns the hash and the owner of every point, sorted by hash. If hashes are equal, the first
    /// point determines the owner.
    pub fn points(&self) -> impl Iterator<Item = (u64, &Node)> {
        self.points.iter().map(|(hash, owner)| (hash, self.nodes.node(owner)))
    }

    /// Returns the ranges of hashes with their owners, sorted by the ends of the ranges.
    pub fn ranges(&self) -> impl Iterator<Item = (HashRange, &Node)> {
        let mut previous = self.points.iter().last().map_or(0, |(hash, _)| hash);
        self.points.iter().enumerate().filter_map(move |(index, (hash, owner))| {
            let range = HashRange::new(previous, hash);
            // A point with the same hash as the one before it owns nothing. If all hashes are equal, the
            // first point owns everything.
            let owns_keys = index == 0 || previous != hash;
            previous = hash;
            owns_keys.then(|| (range, self.nodes.node(owner)))
        })
    }

    /// Returns the heap memory of the ring in bytes, without the nodes' texts.
    pub fn memory_bytes(&self) -> usize {
        self.points.memory_bytes() + size_of_val(self.nodes())
    }

    /// Returns a hash of all points and their owners, which takes O(points).
    ///
    /// Compare the fingerprints of two processes to check that they place all keys on the same nodes.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = Xxh3Default::new();
        for node in self.nodes() {
            hasher.update(&(node.id().len() as u64).to_le_bytes());
            hasher.update(node.id().as_bytes());
        }
        for (hash, owner) in self.points.iter() {
            hasher.update(&hash.to_le_bytes());
            hasher.update(&owner.to_le_bytes());
        }
        hasher.digest()
    }

    #[inline]
    fn owner(&self, hash: u64) -> Option<u32> {
        self.points.owner(self.points.index_of(hash))
    }

    #[inline]
    fn order(&self, hash: u64) -> Order<'_> {
        Order::Points(&self.points, self.points.index_of(hash))
    }
}

placement_methods!(Ring);

impl PartialEq for Ring {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash
            && self.layout == other.layout
            && self.vnodes == other.vnodes
            && self.nodes() == other.nodes()
    }
}

impl Eq for Ring {}

impl PlacementBuilder<Ring> {
    /// Sets the number of points for each unit of weight. The default is [`Ring::DEFAULT_VNODES`].
    pub fn vnodes(self, vnodes: u32) -> Self {
        Self { size: Some(vnodes), ..self }
    }

    /// Sets how the points are calculated, for example to agree with memcached clients or nginx.
    pub fn layout(self, layout: RingLayout) -> Self {
        Self { layout, ..self }
    }

    /// Builds the ring in O(points).
    ///
    /// # Errors
    ///
    /// Returns an error if two nodes have the same id or label, if a text is too long, if the ring needs
    /// more than 2^24 points, or if the layout requires another hash function or number of points.
    pub fn build(self) -> Result<Ring, ConfigError> {
        let layout = self.layout;
        let hash = match (layout.required_hash(), self.hash) {
            (Some(required), Some(given)) if given != required => {
                let expected = format!("{required}, which the layout {layout:?} requires");
                return Err(ConfigError::new("hash", given, expected));
            }
            (Some(required), _) => required,
            (None, _) => self.hash_64_bit()?,
        };
        let vnodes = match (layout.required_vnodes(), self.size) {
            (Some(required), Some(given)) if given != required => {
                let expected = format!("{required}, which the layout {layout:?} requires");
                return Err(ConfigError::new("vnodes", given, expected));
            }
            (None, Some(0)) => return Err(ConfigError::new("vnodes", 0, "1 or more")),
            (required, given) => required.or(given).unwrap_or(Ring::DEFAULT_VNODES),
        };
        Ring::new(self.nodes, hash, layout, vnodes)
    }
}
