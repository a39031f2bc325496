//! Clocks as type parameters, for the types that do not hold a [`Clock`] yet. This module will be
//! deleted together with the last of these parameters.

#[cfg(feature = "quanta")]
pub(crate) mod quanta;

use alloc::boxed::Box;
#[cfg(target_has_atomic = "ptr")]
use alloc::sync::Arc;

use crate::Nanos;
#[cfg(feature = "std")]
use crate::clock::{Clock, manual::ManualClock, system};

/// A clock that can be a type parameter.
pub trait ReadClock {
    /// Returns the current time.
    fn now(&self) -> Nanos;
}

/// The time of [`Clock::system`], as a type parameter. It is the default of most types.
///
/// Without the feature `std`, it cannot be read: pass the time to the methods that end in `_at`.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

/// The time of [`Clock::wall`], as a type parameter. Without the feature `std`, it cannot be read.
#[derive(Clone, Copy, Debug, Default)]
pub struct WallClock;

#[cfg(feature = "std")]
impl ReadClock for SystemClock {
    #[inline]
    fn now(&self) -> Nanos {
        system::now()
    }
}

#[cfg(feature = "std")]
impl ReadClock for WallClock {
    #[inline]
    fn now(&self) -> Nanos {
        system::time_of_day()
    }
}

#[cfg(feature = "std")]
impl ReadClock for Clock {
    #[inline]
    fn now(&self) -> Nanos {
        Clock::now(self)
    }
}

#[cfg(feature = "std")]
impl ReadClock for ManualClock {
    #[inline]
    fn now(&self) -> Nanos {
        ManualClock::now(self)
    }
}

impl<C: ReadClock + ?Sized> ReadClock for &C {
    #[inline]
    fn now(&self) -> Nanos {
        (**self).now()
    }
}

impl<C: ReadClock + ?Sized> ReadClock for Box<C> {
    #[inline]
    fn now(&self) -> Nanos {
        (**self).now()
    }
}

#[cfg(target_has_atomic = "ptr")]
impl<C: ReadClock + ?Sized> ReadClock for Arc<C> {
    #[inline]
    fn now(&self) -> Nanos {
        (**self).now()
    }
}
