use voussoir_core::Nanos;

use super::Layout;

/// Layouts of other systems.
impl Layout {
    /// Twitter (2010): 41 bits of milliseconds since 2010-11-04 01:42:54.657 UTC, 10 bits of worker
    /// (5 of data center, 5 of machine), 12 bits of sequence. Makes 4,096 ids per millisecond and
    /// ends on 2080-07-10.
    ///
    /// Source: `IdWorker.scala` of twitter-archive/snowflake, `twepoch = 1288834974657L`.
    pub const TWITTER: Self = preset(41, 10, 12, Nanos::from_millis(1_288_834_974_657));

    /// Discord: milliseconds since 2015-01-01 UTC, 10 bits of worker (5 of internal worker, 5 of
    /// process), 12 bits of sequence.
    ///
    /// Source: Discord's API reference, "Snowflake ID format", epoch 1420070400000. Discord gives
    /// the timestamp 42 bits, the highest of which is first set on 2084-09-06. This layout leaves
    /// that bit 0, so that ids are positive `i64` numbers.
    pub const DISCORD: Self = preset(41, 10, 12, Nanos::from_millis(1_420_070_400_000));

    /// Instagram: milliseconds since 2011-08-24 21:07:01.721 UTC, 13 bits of logical shard, 10 bits
    /// of sequence.
    ///
    /// Source: "Sharding & IDs at Instagram" (2012), whose SQL says `our_epoch bigint :=
    /// 1314220021721`. Libraries that follow the article's text, "since January 1st, 2011", use
    /// another epoch. Instagram gives the timestamp 41 bits, the highest of which is first set on
    /// 2046-06-27 and makes a `bigint` negative. This layout leaves that bit 0.
    pub const INSTAGRAM: Self = preset(40, 13, 10, Nanos::from_millis(1_314_220_021_721));
}

const fn preset(timestamp_bits: u32, worker_bits: u32, sequence_bits: u32, epoch: Nanos) -> Layout {
    Layout { timestamp_bits, worker_bits, sequence_bits, epoch }
}
