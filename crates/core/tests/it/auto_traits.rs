//! `Send`, `Sync`, and `Copy` of the public types, which are part of the API.

use std::cell::Cell;

use voussoir_core::duration::{DurationError, DurationErrorKind, Text};
use voussoir_core::internal::{Full, QueueOrder, ShardedMap, SweepStats, WaitQueue, Waiter};
use voussoir_core::{Clock, ConfigError, ManualClock, Nanos, Outcome, SystemClock, WallClock};

const fn shared<T: Send + Sync + Unpin + 'static>() {}
const fn copy<T: Copy>() {}
const fn debug<T: std::fmt::Debug>() {}

const _: () = {
    shared::<Nanos>();
    shared::<Clock>();
    shared::<ManualClock>();
    shared::<SystemClock>();
    shared::<WallClock>();
    shared::<ConfigError>();
    shared::<DurationError>();
    shared::<Full>();
    shared::<SweepStats>();
    shared::<ShardedMap<String, Vec<u8>>>();
    // Values only need `Send` for the map to be `Sync`.
    shared::<ShardedMap<String, Cell<u8>>>();

    shared::<WaitQueue<Cell<u8>, Cell<u8>>>();
    shared::<Waiter<'static, u8, u8>>();

    copy::<Nanos>();
    copy::<Outcome>();
    copy::<QueueOrder>();
    copy::<SystemClock>();
    copy::<WallClock>();
    copy::<DurationError>();
    copy::<DurationErrorKind>();
    copy::<Text>();
    copy::<Full>();
    copy::<SweepStats>();

    debug::<ShardedMap<u8, fn()>>();
};

#[cfg(feature = "quanta")]
const _: () = shared::<voussoir_core::QuantaClock>();
