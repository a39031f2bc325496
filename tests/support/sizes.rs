//! How much work a test does. "The size of a test" in docs/TESTING.md explains the three sizes.

use std::env;
use std::ops::Div;

/// Returns whether `VOUSSOIR_LONG` is set.
pub fn is_long_run() -> bool {
    env::var_os("VOUSSOIR_LONG").is_some()
}

/// Returns `long` in the long run, and `normal` otherwise.
pub fn size<T>(normal: T, long: T) -> T {
    if is_long_run() { long } else { normal }
}

/// Returns whether this is a plain `cargo test`, which is neither the gate nor the long run.
pub fn is_plain_run() -> bool {
    ["CI", "VOUSSOIR_SEED", "VOUSSOIR_LONG"].into_iter().all(|name| env::var_os(name).is_none())
}

/// Like [`size`], but a plain `cargo test` gets only a tenth of `normal`, and at least 1.
pub fn cases<T: Div<Output = T> + From<u8> + Ord>(normal: T, long: T) -> T {
    let divisor = if is_plain_run() { 10 } else { 1 };
    size((normal / T::from(divisor)).max(T::from(1)), long)
}

/// Returns `all` of a test's independent cases, but for a plain `cargo test` only the first of
/// every five.
pub fn sample<I: IntoIterator>(all: I) -> impl Iterator<Item = I::Item> {
    all.into_iter().step_by(if is_plain_run() { 5 } else { 1 })
}
