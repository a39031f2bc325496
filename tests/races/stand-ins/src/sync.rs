//! The stand-in for `std::sync`. It leaves out the types that the code under test does not use. If
//! that code starts using such a type, it fails to compile, instead of silently escaping the race
//! tests.

pub use std::sync::{Arc, LazyLock, Weak};

use shuttle::sync::Condvar;

use crate::{Mutex, switch};

/// Atomics that let the scheduler switch threads before each access. Shuttle has its own atomics,
/// but tests that run in parallel cannot share those in a `static`.
pub mod atomic {
    pub use std::sync::atomic::Ordering;

    macro_rules! atomics {
        ($($name:ident($value:ty)),*) => {$(
            #[derive(Debug, Default)]
            pub struct $name(std::sync::atomic::$name);

            impl $name {
                pub const fn new(value: $value) -> Self {
                    Self(std::sync::atomic::$name::new(value))
                }

                pub fn get_mut(&mut self) -> &mut $value {
                    self.0.get_mut()
                }
            }

            impl From<$value> for $name {
                fn from(value: $value) -> Self {
                    Self::new(value)
                }
            }

            impl std::ops::Deref for $name {
                type Target = std::sync::atomic::$name;

                fn deref(&self) -> &Self::Target {
                    crate::switch();
                    &self.0
                }
            }
        )*};
    }

    atomics!(AtomicBool(bool), AtomicI64(i64), AtomicU32(u32), AtomicU64(u64), AtomicUsize(usize));
}

#[derive(Debug)]
pub struct OnceLock<T> {
    value: std::sync::OnceLock<T>,
    initializing: Mutex<()>,
    initialized: Condvar,
}

impl<T> OnceLock<T> {
    pub fn new() -> Self {
        Self {
            value: Default::default(),
            initializing: Mutex::new(()),
            initialized: Condvar::new(),
        }
    }

    pub fn get(&self) -> Option<&T> {
        switch();
        self.value.get()
    }

    pub fn get_or_init(&self, make: impl FnOnce() -> T) -> &T {
        self.get().unwrap_or_else(|| {
            let _initializing = self.initializing.lock();
            self.initialized.notify_all();
            self.value.get_or_init(make)
        })
    }

    pub fn wait(&self) -> &T {
        let is_empty = |(): &mut ()| self.value.get().is_none();
        drop(self.initialized.wait_while(self.initializing.lock(), is_empty));
        self.value.wait()
    }
}

impl<T> Default for OnceLock<T> {
    fn default() -> Self {
        Self::new()
    }
}
