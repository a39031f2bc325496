//! Atomics, locks, and threads, or the models of them that loom and shuttle provide.

#[cfg(not(any(voussoir_loom, voussoir_shuttle)))]
pub(crate) use core::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
#[cfg(voussoir_loom)]
pub(crate) use loom::{
    sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    thread,
};
#[cfg(all(feature = "std", not(any(voussoir_loom, voussoir_shuttle))))]
pub(crate) use parking_lot::Mutex;
#[cfg(voussoir_shuttle)]
pub(crate) use shuttle::{
    sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    thread,
};
#[cfg(all(feature = "std", not(any(voussoir_loom, voussoir_shuttle))))]
pub(crate) use std::thread;

#[cfg(voussoir_loom)]
use loom::sync as model;
#[cfg(voussoir_shuttle)]
use shuttle::sync as model;

/// Lets another thread finish what this one waits for.
pub(crate) fn yield_now() {
    #[cfg(feature = "std")]
    thread::yield_now();
    #[cfg(not(feature = "std"))]
    core::hint::spin_loop();
}

/// A lock of the model with the interface of `parking_lot`.
#[cfg(any(voussoir_loom, voussoir_shuttle))]
#[derive(Debug)]
pub(crate) struct Mutex<T>(model::Mutex<T>);

#[cfg(any(voussoir_loom, voussoir_shuttle))]
impl<T> Mutex<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(model::Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> model::MutexGuard<'_, T> {
        self.0.lock().expect("no model panics while it holds the lock")
    }
}
