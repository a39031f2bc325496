//! Checks at compile time which public types are `Send`, `Sync`, or `Copy`, because that is part of
//! the API.

#![allow(dead_code, reason = "Rust 1.88 does not count a use inside `const _`")]

use voussoir_core::{Clock, ConfigError, ManualClock, Nanos, Outcome};

const fn shared<T: Send + Sync + Unpin + 'static>() {}
const fn copy<T: Copy>() {}

const _: () = {
    shared::<Clock>();
    shared::<ManualClock>();
    shared::<ConfigError>();
    copy::<Nanos>();
    copy::<Outcome>();
};
