use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use voussoir_core::{Clock, ConfigError};

use super::RangeAllocator;
use super::blocks::Blocks;
use super::source::{self, Source};

/// A builder for a [`RangeAllocator`].
///
/// | Option | Default | Allowed | Why |
/// |---|---|---|---|
/// | `block` | 1,000 | 1 to `max_block` | a crash loses at most two blocks |
/// | `max_block` | 1,000,000 | `block` to 2^63 | the largest block of Meituan's Leaf |
/// | `timeout` | 5 s | more than 0 | an update of one row takes milliseconds, so a request this slow has probably lost its connection |
#[must_use = "a builder does nothing until `build` is called"]
pub struct RangeAllocatorBuilder<E> {
    source: Source<E>,
    clock: Clock,
    block: u64,
    max_block: u64,
    timeout: Duration,
}

impl<E: 'static> RangeAllocator<E> {
    /// Creates a builder for an allocator that gets its numbers from `source`.
    ///
    /// `source` reserves the given number of numbers, for example in a row of a database, and
    /// returns them as a block. It may return more or fewer. Each block must begin after all
    /// earlier ones. If it is unknown whether the numbers were reserved, return an error: then they
    /// are lost, but never used twice.
    pub fn builder<F, Fut>(source: F) -> RangeAllocatorBuilder<E>
    where
        F: Fn(u64) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Range<u64>, E>> + Send + 'static,
    {
        RangeAllocatorBuilder {
            source: source::boxed(source),
            clock: Clock::system(),
            block: 1_000,
            max_block: 1_000_000,
            timeout: Duration::from_secs(5),
        }
    }
}

impl<E: 'static> RangeAllocatorBuilder<E> {
    /// Sets the size of the first block, which is also the smallest one.
    ///
    /// A block that is used up in less than 15 minutes is followed by one of twice the size.
    pub fn block(mut self, min: u64) -> Self {
        self.block = min;
        self
    }

    /// Sets the size of the largest block.
    pub fn max_block(mut self, max: u64) -> Self {
        self.max_block = max;
        self
    }

    /// Sets how long the source may take to respond to a request.
    ///
    /// After that time, the allocator drops the request and sends another one. If that times out,
    /// too, callers that find no number get [`RangeError::Timeout`](super::RangeError::Timeout).
    /// Numbers that a dropped request has reserved are never used.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the clock for the timeout, which also measures how long blocks last.
    pub fn clock(mut self, clock: impl Into<Clock>) -> Self {
        self.clock = clock.into();
        self
    }

    /// Creates the allocator. It does not call the source yet.
    ///
    /// # Errors
    ///
    /// Returns an error for the first option that is out of range.
    pub fn build(self) -> Result<RangeAllocator<E>, ConfigError> {
        if self.max_block > 1 << 63 {
            return Err(ConfigError::new("max_block", self.max_block, "`block` to 2^63"));
        }
        if !(1..=self.max_block).contains(&self.block) {
            return Err(ConfigError::new("block", self.block, "1 to `max_block`"));
        }
        if self.timeout.is_zero() {
            return Err(ConfigError::new("timeout", "0s", "more than 0"));
        }

        let source = source::with_timeout(self.source, self.timeout, self.clock.clone());
        let blocks = Blocks::new(self.block, self.max_block);
        Ok(RangeAllocator::new(source, blocks, self.clock))
    }
}

impl<E> Clone for RangeAllocatorBuilder<E> {
    fn clone(&self) -> Self {
        Self { source: Arc::clone(&self.source), clock: self.clock.clone(), ..*self }
    }
}

impl<E> fmt::Debug for RangeAllocatorBuilder<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { block, max_block, timeout, .. } = self;
        let mut debug = f.debug_struct("RangeAllocatorBuilder");
        debug.field("block", block).field("max_block", max_block);
        debug.field("timeout", timeout).finish_non_exhaustive()
    }
}
