//! Auto traits are part of the API: every public type is checked here.

use std::sync::Arc;

use voussoir_cache::store::{
    BatchError, Change, FlushReport, QueueFull, Write, WriteBehind, WriteBehindBuilder,
    WriteBehindConfig, WriteStats,
};
use voussoir_cache::{
    Cache, CacheBuilder, CacheConfig, CacheStats, Compute, EntryOptions, EvictionPolicy, Inserted,
    LoadError, RemovalCause,
};

const fn shared<T: Send + Sync + Unpin + 'static>() {}
const fn clone<T: Clone + Send + Sync + Unpin + 'static>() {}
const fn copy<T: Copy + Send + Sync + Unpin + 'static>() {}
const fn error<T: std::error::Error + Send + Sync + 'static>() {}

const _: () = {
    clone::<Cache<String, Arc<str>>>();
    shared::<CacheBuilder<String, u8>>();
    clone::<CacheConfig>();
    clone::<EntryOptions>();
    copy::<CacheStats>();
    copy::<EvictionPolicy>();
    copy::<RemovalCause>();
    copy::<Compute<u8>>();
    copy::<Inserted<u8>>();
    clone::<LoadError<std::io::Error>>();
    error::<LoadError<std::io::Error>>();
    shared::<WriteBehind<String, u8, ()>>();
    shared::<WriteBehindBuilder<String, u8, ()>>();
    clone::<WriteBehindConfig>();
    clone::<Write<String, u8>>();
    clone::<Change<u8>>();
    error::<BatchError<std::io::Error>>();
    error::<QueueFull<String, u8>>();
    copy::<FlushReport>();
    copy::<WriteStats>();
};

#[test]
fn futures_of_loads_can_move_between_threads() {
    const fn is_send<T: Send>(_: &T) {}
    let cache = Cache::<u8, u8>::builder(10).build().unwrap();
    is_send(&cache.get_or_load_async(&1, || async { Ok::<_, String>(1) }));
    is_send(&cache.get_many_or_load_async(&[1], |_| async { Ok::<_, String>(vec![]) }));
}
