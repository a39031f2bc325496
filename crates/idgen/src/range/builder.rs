use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use voussoir_core::{Clock, ConfigError};

use super::RangeAllocator;
use super::allocator::{Request, Source};
use super::blocks::Blocks;

/// A builder for a [`RangeAllocator`].
///
/// | Option | Default | Allowed | Why |
/// |---|---|---|---|
/// | `block` | 1,000 | 1 to `max_block` | a crash loses at most two blocks |
/// | `max_block` | 1,000,000 | `block` to 2^63 | the largest block of Meituan's Leaf |
#[must_use = "a builder does nothing until `build` is called"]
pub struct RangeAllocatorBuilder<E> {
    source: Source<E>,
    clock: Clock,
    block: u64,
    max_block: u64,
}

impl<E: 'static> RangeAllocator<E> {
    /// Creates a builder for an allocator that gets its numbers from `source`.
    ///
    /// `source` reserves the given number of numbers, for example in a row of a database, and
    /// returns them as a block. It may return more or fewer. Each block must begin after all
    /// earlier ones. If it is unknown whether the numbers were reserved, return an error: then they
    /// are lost, but never used twice.
    ///
    /// Give the source a timeout: callers share one request for as long as any of them waits.
    pub fn builder<F, Fut>(source: F) -> RangeAllocatorBuilder<E>
    where
        F: Fn(u64) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Range<u64>, E>> + Send + 'static,
    {
        let source = Arc::new(source);
        let source: Source<E> = Arc::new(move |n| {
            let source = Arc::clone(&source);
            // Runs `source` when the request is polled, not under the allocator's lock.
            Box::pin(async move { source(n).await }) as Request<E>
        });
        RangeAllocatorBuilder { source, clock: Clock::system(), block: 1_000, max_block: 1_000_000 }
    }
}

impl<E> RangeAllocatorBuilder<E> {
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

    /// Sets the clock that measures how long blocks last.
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
        let blocks = Blocks::new(self.block, self.max_block);
        Ok(RangeAllocator::new(self.source, blocks, self.clock))
    }
}

impl<E> Clone for RangeAllocatorBuilder<E> {
    fn clone(&self) -> Self {
        Self { source: Arc::clone(&self.source), clock: self.clock.clone(), ..*self }
    }
}

impl<E> fmt::Debug for RangeAllocatorBuilder<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { block, max_block, .. } = self;
        let mut debug = f.debug_struct("RangeAllocatorBuilder");
        debug.field("block", block).field("max_block", max_block).finish_non_exhaustive()
    }
}
