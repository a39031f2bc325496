use voussoir_core::ConfigError;

use super::Ring;
use crate::layout::RingLayout;
use crate::node::Node;

/// The nodes and options of a [`Ring`]. The crate page lists the defaults and their reasons.
///
/// With the feature `serde`, a configuration file can set them:
/// `{ "nodes": [{ "id": "a" }, { "id": "b", "weight": 2 }], "vnodes": 100 }`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[must_use = "a builder does nothing until you call `build`"]
pub struct RingBuilder {
    nodes: Vec<Node>,
    layout: RingLayout,
    vnodes: Option<u32>,
}

impl Ring {
    /// Creates a builder.
    pub fn builder() -> RingBuilder {
        RingBuilder::default()
    }
}

impl RingBuilder {
    /// Adds a node. You can pass a [`Node`] or only an id.
    pub fn node(self, node: impl Into<Node>) -> Self {
        self.nodes([node])
    }

    /// Adds several nodes.
    pub fn nodes(mut self, nodes: impl IntoIterator<Item = impl Into<Node>>) -> Self {
        self.nodes.extend(nodes.into_iter().map(Into::into));
        self
    }

    /// Sets the number of virtual nodes (points) for each unit of weight. The default is
    /// [`Ring::DEFAULT_VNODES`].
    #[doc(alias = "virtual_nodes")]
    pub fn vnodes(self, vnodes: u32) -> Self {
        Self { vnodes: Some(vnodes), ..self }
    }

    /// Sets how the points are calculated, for example to agree with memcached clients or nginx.
    pub fn layout(self, layout: RingLayout) -> Self {
        Self { layout, ..self }
    }

    /// Builds the ring in O(points).
    ///
    /// # Errors
    ///
    /// Returns an error if two nodes have the same id or label, if an id, label, or zone is too
    /// long, if the ring needs more than 2^24 points, or if `vnodes` is 0 or not the number that
    /// the layout requires.
    pub fn build(self) -> Result<Ring, ConfigError> {
        let Self { nodes, layout, vnodes } = self;
        let vnodes = match (layout.required_vnodes(), vnodes) {
            (Some(required), Some(given)) if given != required => {
                let expected = format!("{required}, which the layout {layout:?} requires");
                return Err(ConfigError::new("vnodes", given, expected));
            }
            (None, Some(0)) => return Err(ConfigError::new("vnodes", 0, "1 or more")),
            (required, given) => required.or(given).unwrap_or(Ring::DEFAULT_VNODES),
        };
        Ring::new(nodes, layout, vnodes)
    }
}
