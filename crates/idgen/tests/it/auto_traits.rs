//! Which types cross threads, which are copied, and how large they are.

use std::convert::Infallible;

use voussoir_idgen::{
    Base62, ClockPolicy, CodeError, Encoded, IdParts, IdRangeError, Layout, LayoutError,
    LeaseError, NextError, RangeAllocator, RangeAllocatorBuilder, RangeBlock, RangeError,
    ShortCode, Snowflake, SnowflakeBuilder, SnowflakeConfig, SnowflakeId, WorkerLease,
};

const fn shared<T: Send + Sync + Unpin + 'static>() {}
const fn copy<T: Copy + Send + Sync + Unpin + 'static>() {}
const fn error<T: std::error::Error>() {}

const _: () = {
    shared::<Snowflake>();
    shared::<RangeAllocator<Infallible>>();
    shared::<RangeAllocatorBuilder<Infallible>>();
    shared::<RangeBlock>();
    shared::<RangeError<Infallible>>();

    copy::<SnowflakeBuilder>();
    copy::<SnowflakeConfig>();
    copy::<SnowflakeId>();
    copy::<Layout>();
    copy::<IdParts>();
    copy::<ClockPolicy>();
    copy::<WorkerLease>();
    copy::<Base62>();
    copy::<Encoded>();
    copy::<ShortCode>();

    copy::<NextError>();
    error::<NextError>();
    copy::<CodeError>();
    error::<CodeError>();
    copy::<LayoutError>();
    error::<LayoutError>();
    copy::<IdRangeError>();
    error::<IdRangeError>();
    copy::<LeaseError>();
    error::<LeaseError>();
    error::<RangeError<Infallible>>();
};

#[test]
fn futures_can_be_spawned() {
    const fn spawnable<T: Send>(_: &T) {}
    let ids = Snowflake::builder(Layout::TWITTER).worker(1).build().unwrap();
    spawnable(&ids.next_async(tokio::time::sleep));
    let reserve = async |n: u64| Ok::<_, Infallible>(RangeBlock::new(0..n, 0));
    spawnable(&RangeAllocator::builder(reserve).build().unwrap().next_async());
}

#[test]
fn sizes_match_the_crate_page() {
    assert!(size_of::<Snowflake>() <= 384, "{}", size_of::<Snowflake>());
    assert!(size_of::<Encoded>() <= 16, "{}", size_of::<Encoded>());
    assert_eq!(size_of::<ShortCode>(), 88);
    assert_eq!(size_of::<SnowflakeId>(), 8);
}
