//! The lock and the atomic of a bulkhead, which the model checker replaces with its own.

#[cfg(not(loom))]
pub(super) use {parking_lot::Mutex, std::sync::atomic::AtomicU64};

#[cfg(loom)]
pub(super) use {super::model::Mutex, loom::sync::atomic::AtomicU64};
