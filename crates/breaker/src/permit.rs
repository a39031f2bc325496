use alloc::sync::Arc;
use core::fmt;
use core::mem;

use voussoir_core::{Nanos, Outcome};

/// A type that issues permits: a circuit breaker or a bulkhead.
pub trait PermitIssuer {
    /// The data that the issuer needs when the permit ends.
    type Ticket: Copy + fmt::Debug;

    /// Ends a permit. Reads the time with `now` only if it matters.
    fn finish(&self, ticket: Self::Ticket, outcome: Outcome, now: impl Fn() -> Nanos);

    /// Ends a permit that was dropped without an outcome.
    fn abandon(&self, ticket: Self::Ticket);

    /// Reads the issuer's clock.
    fn now(&self) -> Nanos;
}

/// A permit for one call through a [`CircuitBreaker`](crate::CircuitBreaker) or a `Bulkhead`.
///
/// End the permit with the outcome of the call. A circuit breaker counts `Failure` and `TimedOut` as
/// failures, and ignores `Refused` and `Ignored`. A bulkhead ignores all outcomes.
///
/// Dropping a permit means `Ignored`. If a panic drops it, a circuit breaker counts a failure (with
/// the feature `std`).
///
/// To move a permit to another task, use [`into_owned`](Self::into_owned).
#[must_use = "dropping a permit ends it as ignored"]
pub struct Permit<'a, T: PermitIssuer> {
    issuer: &'a T,
    ticket: T::Ticket,
}

/// A [`Permit`] that holds its issuer in an `Arc`, so that it can move to another task.
#[must_use = "dropping a permit ends it as ignored"]
pub struct OwnedPermit<T: PermitIssuer> {
    issuer: Arc<T>,
    /// `None` once the permit has ended.
    ticket: Option<T::Ticket>,
}

/// The methods that both forms have.
macro_rules! outcomes {
    () => {
        /// Ends the permit: the call succeeded.
        #[inline]
        pub fn success(self) {
            self.finish(Outcome::Success);
        }

        /// Ends the permit: the callee failed.
        #[inline]
        pub fn failure(self) {
            self.finish(Outcome::Failure);
        }

        /// Ends the permit: the call says nothing about the callee.
        #[inline]
        pub fn ignore(self) {
            self.finish(Outcome::Ignored);
        }

        /// Ends the permit with this outcome.
        #[inline]
        pub fn finish(self, outcome: Outcome) {
            self.end(outcome, T::now);
        }

        /// Ends the permit with an outcome that was known at `now`.
        #[inline]
        pub fn finish_at(self, now: Nanos, outcome: Outcome) {
            self.end(outcome, |_| now);
        }
    };
}

impl<'a, T: PermitIssuer> Permit<'a, T> {
    #[inline]
    pub(crate) fn new(issuer: &'a T, ticket: T::Ticket) -> Self {
        Self { issuer, ticket }
    }

    outcomes!();

    /// Converts the permit into one that can move to another task.
    ///
    /// ```
    /// use std::{sync::Arc, thread};
    /// use voussoir_breaker::Bulkhead;
    ///
    /// let pool = Arc::new(Bulkhead::builder(1).build()?);
    /// let permit = pool.try_acquire()?.into_owned(&pool);
    /// thread::spawn(move || permit.success()).join().unwrap();
    /// assert_eq!(pool.available(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Panics
    ///
    /// Panics if `issuer` did not issue this permit.
    pub fn into_owned(self, issuer: &Arc<T>) -> OwnedPermit<T> {
        assert!(core::ptr::eq(self.issuer, &raw const **issuer), "another issuer's permit");
        let ticket = Some(self.ticket);
        mem::forget(self);
        OwnedPermit { issuer: Arc::clone(issuer), ticket }
    }

    #[cfg(all(test, voussoir_loom))]
    pub(crate) fn into_ticket(self) -> T::Ticket {
        let ticket = self.ticket;
        mem::forget(self);
        ticket
    }

    #[inline]
    fn end(self, outcome: Outcome, now: impl Fn(&T) -> Nanos) {
        let Self { issuer, ticket } = self;
        mem::forget(self);
        issuer.finish(ticket, outcome, || now(issuer));
    }
}

impl<T: PermitIssuer> OwnedPermit<T> {
    outcomes!();

    #[inline]
    fn end(mut self, outcome: Outcome, now: impl Fn(&T) -> Nanos) {
        if let Some(ticket) = self.ticket.take() {
            self.issuer.finish(ticket, outcome, || now(&self.issuer));
        }
    }
}

impl<T: PermitIssuer> Drop for Permit<'_, T> {
    #[inline]
    fn drop(&mut self) {
        self.issuer.abandon(self.ticket);
    }
}

impl<T: PermitIssuer> Drop for OwnedPermit<T> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            self.issuer.abandon(ticket);
        }
    }
}

impl<T: PermitIssuer> fmt::Debug for Permit<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Permit").field(&self.ticket).finish()
    }
}

impl<T: PermitIssuer> fmt::Debug for OwnedPermit<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OwnedPermit").field(&self.ticket).finish()
    }
}
