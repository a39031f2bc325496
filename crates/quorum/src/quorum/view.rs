use std::fmt;
use std::hash::Hasher;

use siphasher::sip::SipHasher13;

/// The state of a [`Member`]. Within an incarnation, a member only moves to later states.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(::serde::Serialize, ::serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum MemberState {
    /// Receives writes and existing data. Its replies to reads count only in addition to those of
    /// the full members.
    Joining,
    /// Is a full member.
    Up,
    /// Is still a full member, while its keys are handed over.
    Leaving,
    /// Has left. The node can return only with a higher incarnation.
    Gone,
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(::serde::Serialize, ::serde::Deserialize))]
#[non_exhaustive]
pub struct Member<N> {
    /// The id of the node.
    pub node: N,
    /// Increases each time the node joins again.
    pub incarnation: u64,
    /// The state in this incarnation.
    pub state: MemberState,
}

/// The members of the cluster, as far as one node knows them.
///
/// Nodes exchange their views, for example by gossip with `foca`. Views [merge](Self::merge) to the
/// same result in any order. Whether a member currently responds is not part of the view: each node
/// decides that with its own failure detector.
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
    /// A state that is not later than the known one is ignored: a higher incarnation is later, and
    /// within an incarnation, a higher [`MemberState`].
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

    /// Adopts everything that is later in `other` and returns whether the view changed.
    pub fn merge(&mut self, other: &Self) -> bool {
        let merged = Self::from_members([&*self.members, &*other.members].concat());
        let changed = merged != *self;
        *self = merged;
        changed
    }

    /// Returns a hash of all members and their states, to send with each request.
    ///
    /// A coordinator with a stale view asks the wrong replicas: its reads miss writes, and other
    /// reads miss its writes. So a replica rejects a request whose version differs from its own.
    /// Both nodes then [merge](Self::merge) each other's views, and the coordinator makes a new
    /// plan.
    ///
    /// Versions have no order, because each of two views can know a change that the other lacks.
    /// They depend on the `Display` output of the nodes, and not on the platform. The call takes
    /// O(members), so keep the result.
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

    /// Returns the state of a node.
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
