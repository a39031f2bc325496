use alloc::vec::Vec;
use core::marker::PhantomData;

use voussoir_core::ConfigError;

use crate::hash::HashFunction;
use crate::layout::RingLayout;
use crate::node::Node;

/// Builds a placement from nodes and options, for example a [`Ring`](crate::Ring).
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until you call `build`"]
pub struct PlacementBuilder<P> {
    pub(crate) nodes: Vec<Node>,
    pub(crate) hash: Option<HashFunction>,
    pub(crate) layout: RingLayout,
    /// The number of virtual nodes or slots.
    pub(crate) size: Option<u32>,
    pub(crate) placement: PhantomData<fn() -> P>,
}

impl<P> PlacementBuilder<P> {
    pub(crate) fn new() -> Self {
        let layout = RingLayout::default();
        Self { nodes: Vec::new(), hash: None, layout, size: None, placement: PhantomData }
    }

    /// Adds a node. You can pass a [`Node`] or only an id.
    pub fn node(mut self, node: impl Into<Node>) -> Self {
        self.nodes.push(node.into());
        self
    }

    /// Adds several nodes.
    pub fn nodes<N: Into<Node>>(mut self, nodes: impl IntoIterator<Item = N>) -> Self {
        self.nodes.extend(nodes.into_iter().map(Into::into));
        self
    }

    /// Sets the function that hashes keys and nodes. The default is [`HashFunction::XXH3`].
    pub fn hash(self, function: HashFunction) -> Self {
        Self { hash: Some(function), ..self }
    }

    /// Returns the hash function if it has 64 bits.
    pub(crate) fn hash_64_bit(&self) -> Result<HashFunction, ConfigError> {
        let hash = self.hash.unwrap_or_default();
        if hash.is_64_bit() {
            return Ok(hash);
        }
        Err(ConfigError::new("hash", hash, "a 64-bit function, xxh3 or murmur3"))
    }
}
