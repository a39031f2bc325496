use std::sync::Arc;

/// A node that can own keys: an id with an optional weight, zone, and label.
///
/// Wherever a `Node` is expected, you can also pass the id alone. Cloning a node is cheap because its
/// strings are shared.
///
/// ```
/// # mod voussoir { pub mod hashring { pub use voussoir_hashring::*; } }
/// use voussoir::hashring::Node;
///
/// let node = Node::new("cache-7").with_weight(2).with_zone("eu-1");
/// assert_eq!((node.id(), node.weight(), node.zone()), ("cache-7", 2, Some("eu-1")));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
pub struct Node {
    id: Arc<str>,
    #[cfg_attr(feature = "serde", serde(default = "default_weight"))]
    weight: u32,
    #[cfg_attr(feature = "serde", serde(default))]
    zone: Option<Arc<str>>,
    #[cfg_attr(feature = "serde", serde(default))]
    label: Option<Arc<str>>,
}

#[cfg(feature = "serde")]
fn default_weight() -> u32 {
    1
}

impl Node {
    /// Creates a node with weight 1 and no zone. Each node of a placement needs its own id.
    pub fn new(id: impl Into<Arc<str>>) -> Self {
        Self { id: id.into(), weight: 1, zone: None, label: None }
    }

    /// Returns the node with this weight. A node with weight 2 owns twice as many keys as one with
    /// weight 1, and a node with weight 0 owns none.
    #[must_use = "this returns a new node"]
    pub fn with_weight(self, weight: u32) -> Self {
        Self { weight, ..self }
    }

    /// Returns the node in this zone, for example a rack or a data center. Replicas of a key are
    /// spread over as many zones as possible. A node without a zone counts as a zone of its own.
    #[must_use = "this returns a new node"]
    pub fn with_zone(self, zone: impl Into<Arc<str>>) -> Self {
        Self { zone: Some(zone.into()), ..self }
    }

    /// Returns the node with this label, which decides which keys the node owns. The default is the id.
    ///
    /// To replace a machine without moving other keys, give the new machine a new id and the label of
    /// the old one.
    #[must_use = "this returns a new node"]
    pub fn with_label(self, label: impl Into<Arc<str>>) -> Self {
        Self { label: Some(label.into()), ..self }
    }

    /// Returns the id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the weight.
    pub fn weight(&self) -> u32 {
        self.weight
    }

    /// Returns the zone, if the node has one.
    pub fn zone(&self) -> Option<&str> {
        self.zone.as_deref()
    }

    /// Returns the label, or the id if the node has no label.
    pub fn label(&self) -> &str {
        self.label.as_ref().unwrap_or(&self.id)
    }
}

impl From<&str> for Node {
    fn from(id: &str) -> Self {
        Self::new(id)
    }
}

impl From<String> for Node {
    fn from(id: String) -> Self {
        Self::new(id)
    }
}
