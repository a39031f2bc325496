//! The options of a bulkhead.

use std::sync::Arc;
use std::time::Duration;

use voussoir_core::Clock;

use super::Bulkhead;
use crate::event::{BreakerEvent, Observer};

/// The options of a [`Bulkhead`]. In a configuration file, only `limit` is required.
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
#[must_use = "a builder does nothing until you call `build`"]
pub struct BulkheadBuilder {
    pub(super) limit: u32,
    #[cfg_attr(feature = "serde", serde(default))]
    pub(super) queue: u32,
    #[cfg_attr(feature = "serde", serde(default, with = "voussoir_core::duration::optional"))]
    pub(super) max_wait: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(default))]
    pub(super) max_per_key: Option<u32>,
    #[cfg_attr(feature = "serde", serde(default))]
    pub(super) newest_first: bool,
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) clock: Clock,
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) observer: Observer,
}

impl BulkheadBuilder {
    pub(super) fn new(limit: u32) -> Self {
        Self {
            limit,
            queue: 0,
            max_wait: None,
            max_per_key: None,
            newest_first: false,
            clock: Clock::system(),
            observer: Observer::new(),
        }
    }

    /// Sets how many calls may wait for a permit. The default is 0.
    ///
    /// Waiting slows the callers down (backpressure). Calls that do not fit into the queue are rejected (load
    /// shedding).
    pub fn queue(self, queue: u32) -> Self {
        Self { queue, ..self }
    }

    /// Limits the time that a call may wait in the queue. By default, only the timeout of a policy limits it.
    pub fn max_wait(self, max_wait: Duration) -> Self {
        Self { max_wait: Some(max_wait), ..self }
    }

    /// Limits the permits of each [key](crate::Bulkhead::for_key), even if others are free.
    ///
    /// Keys get [fair shares](crate::Bulkhead#fairness) without this option. Use it for a quota, or if more calls of
    /// one key would only wait for each other, such as writes to one row.
    pub fn max_per_key(self, max_per_key: u32) -> Self {
        Self { max_per_key: Some(max_per_key), ..self }
    }

    /// Serves the newest call of a key first while the bulkhead is overloaded (adaptive LIFO).
    ///
    /// In a long overload, a first-in, first-out queue makes each call wait for nearly `max_wait`. With this option, as
    /// many calls are served, but most of them quickly. It is off by default, because some callers need the order.
    ///
    /// The overload begins when the queue is full, or when the oldest call of the key has waited for half of its time
    /// (at most 1 s without a `max_wait`). A full queue then rejects the oldest call of a key instead of the newest.
    #[doc(alias = "lifo")]
    pub fn newest_first(self) -> Self {
        Self { newest_first: true, ..self }
    }

    /// Sets the clock. In a policy, the bulkhead uses the clock of the policy instead.
    pub fn clock(self, clock: impl Into<Clock>) -> Self {
        Self { clock: clock.into(), ..self }
    }

    /// Adds a closure that is called for each rejected call.
    pub fn observer(mut self, observe: impl Fn(&BreakerEvent) + Send + Sync + 'static) -> Self {
        self.observer.add(Arc::new(observe));
        self
    }

    /// Creates the bulkhead. All values of the options are valid.
    pub fn build(self) -> Bulkhead {
        Bulkhead::new(self)
    }
}
