use std::cmp::Ordering;

use crate::{ActorId, Dot, VectorClock, Version};
pub use error::PutError;

/// The siblings of a key: all values that no later write has replaced.
///
/// A client reads the [`values`](Self::values) and their [`context`](Self::context), and sends the
/// context with its next write. The write replaces the values that the client has read and leaves all
/// others. A set without values but with a context is a tombstone: the key was deleted.
///
/// To store siblings on several replicas, see [the crate's page](crate#how-do-i-write-siblings).
///
/// This is a dotted version vector set (Preguiça, Baquero, Almeida, Fonte and Gonçalves, "Efficient
/// causality tracking in distributed storage systems with dotted version vectors", 2012). If two clients
/// write in turn without reading each other's values, 101 writes leave 2 siblings; with plain version
/// vectors they leave 101.
///
/// **The actor is the replica that coordinates the write.** A replica must handle its writes of one key
/// one at a time.
///
/// Memory: 96 bytes, and for each sibling 16 bytes and the value (with [`ActorId`]). Operations take time
/// linear in the number of siblings and actors.
///
/// ```
/// # mod voussoir { pub mod quorum { pub use voussoir_quorum::*; } }
/// use voussoir::quorum::{ActorId, DvvSet, VectorClock};
///
/// let replica = ActorId::random();
/// let mut cart = DvvSet::new();
/// cart.put(&VectorClock::new(), &replica, "milk")?;
/// cart.put(&VectorClock::new(), &replica, "eggs")?; // by a client that has not read "milk"
/// assert_eq!(cart.values().collect::<Vec<_>>(), [&"milk", &"eggs"]);
///
/// let context = cart.context().clone();
/// cart.put(&context, &replica, "milk and eggs")?; // by a client that has read both
/// assert_eq!(cart.values().collect::<Vec<_>>(), [&"milk and eggs"]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DvvSet<V, A = ActorId> {
    /// All writes that the set has seen, including those of the siblings.
    context: VectorClock<A>,
    /// Sorted by dot.
    siblings: Vec<(Dot<A>, V)>,
}

impl<V, A: Ord + Clone> DvvSet<V, A> {
    /// The maximum number of siblings that [`put`](Self::put) allows, as in Riak.
    pub const MAX_SIBLINGS: usize = 100;

    /// Creates the set of a key that was never written.
    pub fn new() -> Self {
        Self { context: VectorClock::new(), siblings: Vec::new() }
    }

    /// Creates a set from its parts, for example to import a key from another store. The siblings may
    /// come in any order.
    ///
    /// Returns `None` if the context has not seen the dot of a sibling, or if two siblings share a dot.
    pub fn from_parts(
        context: VectorClock<A>,
        siblings: impl IntoIterator<Item = (Dot<A>, V)>,
    ) -> Option<Self> {
        let mut siblings: Vec<_> = siblings.into_iter().collect();
        siblings.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        let distinct = siblings.is_sorted_by(|(one, _), (other, _)| one < other);
        let seen = siblings.iter().all(|(dot, _)| dot.counter > 0 && context.contains(dot));
        (distinct && seen).then_some(Self { context, siblings })
    }

    /// Writes `value`, replaces all values that `context` has seen, and returns the dot of the write.
    ///
    /// # Errors
    ///
    /// Returns an error if the key already has [`MAX_SIBLINGS`](Self::MAX_SIBLINGS) other siblings, or
    /// if `context` has seen writes of `actor` that this set has not. The latter means that the replica
    /// has lost data and needs a [new id](ActorId::random), or that the context is forged.
    pub fn put(
        &mut self,
        context: &VectorClock<A>,
        actor: &A,
        value: V,
    ) -> Result<Dot<A>, PutError> {
        self.put_with_limit(Self::MAX_SIBLINGS, context, actor, value)
    }

    /// Like [`put`](Self::put), but allows up to `max_siblings` siblings.
    ///
    /// # Errors
    ///
    /// See [`put`](Self::put).
    pub fn put_with_limit(
        &mut self,
        max_siblings: usize,
        context: &VectorClock<A>,
        actor: &A,
        value: V,
    ) -> Result<Dot<A>, PutError> {
        let (seen, known) = (context.get(actor), self.context.get(actor));
        if seen > known {
            return Err(PutError::UnknownContext { seen, known });
        }
        let remaining = self.siblings.iter().filter(|(dot, _)| !context.contains(dot)).count();
        if remaining >= max_siblings {
            return Err(PutError::TooManySiblings { max: max_siblings });
        }
        let dot = self.context.increment(actor)?;
        self.delete(context);
        let at = self.siblings.partition_point(|(other, _)| *other < dot);
        self.siblings.insert(at, (dot.clone(), value));
        Ok(dot)
    }

    /// Deletes all values that `context` has seen.
    ///
    /// The set keeps its context, so that a replica that missed the deletion cannot bring the values
    /// back. See [`TombstoneGc`](crate::TombstoneGc) for when to remove the set itself.
    pub fn delete(&mut self, context: &VectorClock<A>) {
        self.siblings.retain(|(dot, _)| !context.contains(dot));
        self.context.merge(context);
    }

    /// Lets `first.actor` count from `first.counter` if it has not written this key yet.
    ///
    /// Call this for new keys if you remove tombstones. A client may still hold a context from before
    /// the key was deleted. If the actors counted from 1 again, that context would cover their new
    /// writes. A reading of the actor's [`Hlc`](crate::Hlc) is higher than every counter it has used.
    ///
    /// ```
    /// # mod voussoir { pub mod quorum { pub use voussoir_quorum::*; } }
    /// use voussoir::quorum::{ActorId, Dot, DvvSet, Hlc};
    ///
    /// let (replica, clock) = (ActorId::random(), Hlc::builder().build()?);
    /// let reading = clock.tick()?;
    /// let mut key = DvvSet::new();
    /// key.count_from(&Dot::new(replica, reading.to_bits()));
    ///
    /// let old = [Dot::new(replica, 7)].into_iter().collect(); // from before the deletion
    /// key.put(&old, &replica, "milk")?;
    /// key.put(&old, &replica, "eggs")?;
    /// assert_eq!(key.len(), 2); // the old context does not cover "milk"
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn count_from(&mut self, first: &Dot<A>) {
        if self.context.get(&first.actor) == 0 {
            self.context.observe(first);
        }
    }

    /// Merges the set of another replica into this one.
    ///
    /// The result has the values that neither replica has seen replaced. It does not depend on the order
    /// in which replicas synchronize, or on how often.
    pub fn sync(&mut self, other: &Self)
    where
        V: Clone,
    {
        self.siblings.retain(|(dot, _)| !other.context.contains(dot) || other.has_sibling(dot));
        let new = other.siblings.iter().filter(|(dot, _)| !self.context.contains(dot));
        self.siblings.extend(new.cloned());
        self.siblings.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        self.context.merge(&other.context);
    }

    /// Drops all siblings except the one with the greatest key: the last write wins if the key is a
    /// [`Stamp`](crate::Stamp).
    ///
    /// If keys are equal, the sibling with the greatest dot wins, so that all replicas keep the same one.
    pub fn keep_latest_by_key<K: Ord>(&mut self, key: impl Fn(&V) -> K) {
        let latest = self.siblings.drain(..).max_by_key(|(_, value)| key(value));
        self.siblings.extend(latest);
    }

    /// Iterates over the values, sorted by dot.
    pub fn values(&self) -> impl ExactSizeIterator<Item = &V> {
        self.siblings.iter().map(|(_, value)| value)
    }

    /// Iterates over the values and the dots of their writes, sorted by dot.
    pub fn siblings(&self) -> impl ExactSizeIterator<Item = (&Dot<A>, &V)> {
        self.siblings.iter().map(|(dot, value)| (dot, value))
    }

    /// Returns the clock of all writes that the set has seen. A client sends it with its next write.
    pub const fn context(&self) -> &VectorClock<A> {
        &self.context
    }

    /// Returns the number of values.
    pub fn len(&self) -> usize {
        self.siblings.len()
    }

    /// Returns whether the set has no values: the key was never written, or it was deleted.
    pub fn is_empty(&self) -> bool {
        self.siblings.is_empty()
    }

    fn has_sibling(&self, dot: &Dot<A>) -> bool {
        self.siblings.binary_search_by(|(other, _)| other.cmp(dot)).is_ok()
    }
}

impl<V, A: Ord + Clone> Default for DvvSet<V, A> {
    fn default() -> Self {
        Self::new()
    }
}

/// Orders sets by their contexts.
///
/// Sets with equal contexts can have different siblings if one replica has seen a deletion and the
/// other only its context. They have no order, so that read repair updates both.
impl<V: PartialEq, A: Ord + Clone> PartialOrd for DvvSet<V, A> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        let order = self.context.partial_cmp(&other.context)?;
        (order.is_ne() || self.siblings == other.siblings).then_some(order)
    }
}

impl<V: Clone + PartialEq, A: Ord + Clone> Version for DvvSet<V, A> {
    fn join(&mut self, other: &Self) {
        self.sync(other);
    }
}

// Declared last, so that the page of the type begins with the methods of this file.
mod codec;
mod error;
