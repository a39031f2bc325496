//! The id generator. Needs 64-bit atomics.

mod builder;
mod clock_policy;
mod rules;
mod snowflake;
mod sync;
mod waiting;

pub use builder::{SnowflakeBuilder, SnowflakeConfig};
pub use clock_policy::ClockPolicy;
pub use snowflake::Snowflake;
