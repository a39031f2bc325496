use alloc::sync::Arc;
use core::time::Duration;

use voussoir_core::{ConfigError, SystemClock};

use super::Bulkhead;
use super::queue::Queue;
use crate::event::{BreakerEvent, Observer};
use crate::sync::{AtomicU32, AtomicU64, Mutex};

/// The configuration of a [`Bulkhead`].
///
/// Every option except `limit` has a default.
///
/// ```
/// # #[cfg(feature = "serde")] {
/// use voussoir_breaker::BulkheadConfig;
///
/// let config: BulkheadConfig = toml::from_str(
///     r#"
///     limit = 20
///     queue = 100
///     max_wait = "250ms"
///     "#,
/// )?;
/// let pool = config.builder().build()?;
/// # }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
#[non_exhaustive]
pub struct BulkheadConfig {
    /// The number of permits.
    pub limit: u32,
    /// See [`BulkheadBuilder::queue`]. The default is 0.
    #[cfg_attr(feature = "serde", serde(default))]
    pub queue: u32,
    /// See [`BulkheadBuilder::max_wait`]. By default, there is no limit.
    #[cfg_attr(feature = "serde", serde(default, with = "crate::optional_duration"))]
    pub max_wait: Option<Duration>,
    /// See [`BulkheadBuilder::newest_first`]. The default is `false`.
    #[cfg_attr(feature = "serde", serde(default))]
    pub newest_first: bool,
}

/// A builder for a [`Bulkhead`].
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until you call `build`"]
pub struct BulkheadBuilder<C = SystemClock> {
    config: BulkheadConfig,
    observer: Observer,
    clock: C,
}

impl Bulkhead {
    /// Creates a builder for a bulkhead with this number of permits.
    ///
    /// | option | default | why |
    /// |---|---|---|
    /// | `queue` | 0 | a call that waits should be a decision |
    /// | `max_wait` | no limit | the deadline of the call limits the wait |
    /// | order | first come, first served | it is fair |
    pub fn builder(limit: u32) -> BulkheadBuilder {
        BulkheadConfig::new(limit).builder()
    }
}

impl BulkheadConfig {
    /// Creates a configuration with this number of permits and the defaults.
    pub const fn new(limit: u32) -> Self {
        Self { limit, queue: 0, max_wait: None, newest_first: false }
    }

    /// Creates a builder with these options.
    pub const fn builder(&self) -> BulkheadBuilder {
        BulkheadBuilder { config: *self, observer: Observer::new(), clock: SystemClock }
    }
}

impl<C> BulkheadBuilder<C> {
    /// Sets how many calls may wait for a permit.
    pub fn queue(mut self, max_waiting: u32) -> Self {
        self.config.queue = max_waiting;
        self
    }

    /// Limits the time that a call may wait for a permit.
    pub fn max_wait(mut self, max_wait: Duration) -> Self {
        self.config.max_wait = Some(max_wait);
        self
    }

    /// Serves the latest call first.
    ///
    /// When all waiting calls time out after a while, this serves some of them in time instead of
    /// all of them too late.
    pub fn newest_first(mut self) -> Self {
        self.config.newest_first = true;
        self
    }

    /// Calls `observe` when the bulkhead refuses a call.
    pub fn observer(mut self, observe: impl Fn(&BreakerEvent) + Send + Sync + 'static) -> Self {
        self.observer.add(Arc::new(observe));
        self
    }

    /// Sets the clock.
    pub fn clock<D>(self, clock: D) -> BulkheadBuilder<D> {
        let Self { config, observer, .. } = self;
        BulkheadBuilder { config, observer, clock }
    }

    /// Creates the bulkhead.
    ///
    /// # Errors
    ///
    /// Returns no error at present: all values of the options are valid.
    pub fn build(self) -> Result<Bulkhead<C>, ConfigError> {
        let Self { config, observer, clock } = self;
        Ok(Bulkhead {
            word: AtomicU64::new(0),
            limit: AtomicU32::new(config.limit),
            queue: Mutex::new(Queue::default()),
            max_waiting: config.queue,
            max_wait: config.max_wait.unwrap_or(Duration::MAX),
            newest_first: config.newest_first,
            observer,
            clock,
        })
    }

    pub(crate) fn with_observer(self, observer: Observer) -> Self {
        Self { observer, ..self }
    }
}
