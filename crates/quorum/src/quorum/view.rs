use std::fmt;
use std::hash::Hasher;

use siphasher::sip::SipHasher13;

/// The stage that a [`Member`] has reached between joining and leaving the cluster.
///
/// A member only moves forward through these states, in the order listed. To go back to an earlier
/// state, it needs a higher [incarnation](Member::incarnation).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(::serde::Serialize, ::serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum MemberState {
    /// The node receives new writes while it copies the existing data. Reads ask this node too, but
    /// still need a quorum of replies from full members.
    Joining,
    /// The node is a full member.
    Up,
    /// The node is handing its keys over to other nodes, but is still a full member.
    Leaving,
    /// The node has left the cluster. It can return only with a higher incarnation.
    Gone,
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(::serde::Serialize, ::serde::Deserialize))]
#[non_exhaustive]
pub struct Member<N> {
    /// The id of the node.
    pub node: N,
    /// A number that you increase each time the node joins again. Information about a higher
    /// incarnation replaces information about a lower one.
    pub incarnation: u64,
    /// The node's state in this incarnation.
    pub state: MemberState,
}

/// One node's list of the cluster's members and their states.
///
/// Nodes learn about membership changes by exchanging their views, for example through a gossip
/// library such as `foca`. You can [merge](Self::merge) views in any order, and get the same
/// result.
///
/// A view does not say whether a member is currently responding. Each node has to detect such
/// failures for itself.
///
/// ```
/// # mod voussoir { pub use voussoir_quorum as quorum; }
/// use voussoir::quorum::{MemberState, View};
///
/// let mut view = View::new();
/// view.set("a", 1, MemberState::Up);
/// view.set("b", 1, MemberState::Joining);
/// let mut elsewhere = view.clone();
/// elsewhere.set("b", 1, MemberState::Up);
/// assert!(view.merge(&elsewhere));
/// assert_eq!(view.state(&"b"), Some(MemberState::Up));
/// assert!(!view.set("b", 1, MemberState::Joining)); // older than what is known
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct View<N> {
    /// Sorted by node.
    members: Vec<Member<N>>,
}

impl<N: Ord + Clone> View<N> {
    /// Creates an empty view.
    pub const fn new() -> Self {
        Self { members: Vec::new() }
    }

    /// Creates a view with the latest state of each node.
    pub(crate) fn from_members(mut members: Vec<Member<N>>) -> Self {
        // Inserting the members one by one would take quadratic time, and other nodes choose how
        // many there are.
        members.sort_by(|one, other| {
            let latest_first = (other.incarnation, other.state).cmp(&(one.incarnation, one.state));
            one.node.cmp(&other.node).then(latest_first)
        });
        members.dedup_by(|one, other| one.node == other.node);

        Self { members }
    }

    /// Sets the state of a node and returns whether the view changed.
    ///
    /// If the view already knows the node, only newer information changes it. You must pass either
    /// a higher [incarnation](Member::incarnation), or the same incarnation and a later
    /// [`MemberState`]. Any other call is ignored.
    pub fn set(&mut self, node: N, incarnation: u64, state: MemberState) -> bool {
        match self.members.binary_search_by(|member| member.node.cmp(&node)) {
            Err(at) => self.members.insert(at, Member { node, incarnation, state }),
            Ok(at) => {
                let known = &mut self.members[at];
                if (incarnation, state) <= (known.incarnation, known.state) {
                    return false;
                }
                (known.incarnation, known.state) = (incarnation, state);
            }
        }
        true
    }

    /// Merges `other` into this view, keeping the newer entry for each node. Returns whether this
    /// view changed.
    pub fn merge(&mut self, other: &Self) -> bool {
        let merged = Self::from_members([&*self.members, &*other.members].concat());
        let changed = merged != *self;
        *self = merged;
        changed
    }

    /// Returns a hash of all members and their states. Send it with each request, so that the
    /// replica can detect an outdated view.
    ///
    /// A node with an outdated view sends its requests to the wrong replicas. Its reads then miss
    /// writes, and other nodes' reads miss its writes. A replica should therefore reject any
    /// request whose version differs from its own. The two nodes then [merge](Self::merge) each
    /// other's views, and the sender tries again with a new [`ReplicaPlan`](crate::ReplicaPlan).
    ///
    /// Compare versions only for equality. They have no order, because each of two views can know
    /// about a change that the other lacks. The hash is computed from the nodes' `Display` output,
    /// and is the same on every platform. Computing it takes O(members) time, so cache the result.
    pub fn version(&self) -> u64
    where
        N: fmt::Display,
    {
        let mut hasher = SipHasher13::new();
        for Member { node, incarnation, state } in &self.members {
            hasher.write(node.to_string().as_bytes());
            // No UTF-8 string contains the byte 0xFF.
            hasher.write(&[0xFF, *state as u8]);
            hasher.write(&incarnation.to_le_bytes());
        }
        hasher.finish()
    }

    /// Returns the state of a node, or `None` if the view does not know the node.
    pub fn state(&self, node: &N) -> Option<MemberState> {
        let at = self.members.binary_search_by(|member| member.node.cmp(node)).ok()?;
        Some(self.members[at].state)
    }

    /// Returns all known nodes, including those that have left, sorted by node.
    pub fn members(&self) -> &[Member<N>] {
        &self.members
    }
}

impl<N: Ord + Clone> Default for View<N> {
    fn default() -> Self {
        Self::new()
    }
}

/// Formats the member as `b (incarnation 2, Joining)`.
impl<N: fmt::Display> fmt::Display for Member<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (incarnation {}, {:?})", self.node, self.incarnation, self.state)
    }
}
