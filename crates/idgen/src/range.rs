//! Key ranges (Hi/Lo): a shared counter is asked for a block of numbers instead of for each number.
//! Two blocks are kept, like in Meituan's Leaf, so that the counter may be unavailable while they
//! last.

mod allocator;
mod blocks;
mod builder;
mod error;
mod source;

pub use allocator::RangeAllocator;
pub use builder::RangeAllocatorBuilder;
pub use error::RangeError;
