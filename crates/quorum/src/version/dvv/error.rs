use thiserror::Error;

use crate::CounterOverflow;

/// Why a [`DvvSet`](crate::DvvSet) rejected a write. The set is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum PutError {
    /// The key has too many siblings, because its clients write without reading.
    #[error(
        "too many siblings: the key has {max}; read and merge them, then write with their context"
    )]
    TooManySiblings {
        /// The maximum number of siblings.
        max: usize,
    },
    /// The context has seen writes of this actor that the replica does not know: the replica has
    /// lost data and needs a new id.
    #[error(
        "unknown context: it has seen {seen} writes of this actor, which has made {known}; the replica lost data and needs a new id"
    )]
    UnknownContext {
        /// The actor's counter in the context.
        seen: u64,
        /// The actor's last counter that the replica knows.
        known: u64,
    },
    /// The actor has used its last counter.
    #[error(transparent)]
    Overflow(#[from] CounterOverflow),
}

/// Why a [`DvvSet`](crate::DvvSet) rejected a deletion. The set is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DeleteError {
    /// The client's context names writes that the replicas do not know, so they cannot be deleted.
    #[error("unknown context: it names writes that the replicas do not know; read the key again")]
    UnknownContext,
}
