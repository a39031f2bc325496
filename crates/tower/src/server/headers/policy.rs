//! The value of `RateLimit-Policy`, which is the same for all requests under a limit.
//!
//! Each thread keeps the values that it has built last. If the layer kept them, all threads would
//! write the reference count of one value, which takes as long as building it again.

use std::cell::RefCell;
use std::collections::VecDeque;

use http::HeaderValue;
use itoa::Buffer as Digits;

use super::join;

/// Bounds the memory and the search, because each customer can have a limit of their own.
const MAX_KEPT: usize = 16;

thread_local! {
    /// The latest value comes first.
    static KEPT: RefCell<VecDeque<Kept>> = const { RefCell::new(VecDeque::new()) };
}

/// A value, and all that it depends on.
struct Kept {
    name: Option<String>,
    limit: u32,
    window: u64,
    value: HeaderValue,
}

/// Returns the value for `limit` requests in `window` seconds. Only the latest draft has the
/// `name` of the plan, which must be escaped.
pub(super) fn header(name: Option<&str>, limit: u32, window: u64) -> Option<HeaderValue> {
    let find_or_keep = |kept: &RefCell<VecDeque<Kept>>| {
        let mut kept = kept.borrow_mut();
        let is_same =
            |it: &&Kept| it.limit == limit && it.window == window && it.name.as_deref() == name;
        if let Some(same) = kept.iter().find(is_same) {
            return Some(same.value.clone());
        }

        let value = build(name, limit, window)?;
        kept.truncate(MAX_KEPT - 1);
        kept.push_front(Kept {
            name: name.map(str::to_owned),
            limit,
            window,
            value: value.clone(),
        });
        Some(value)
    };

    // A thread that is ending has no values.
    KEPT.try_with(find_or_keep).unwrap_or_else(|_| build(name, limit, window))
}

fn build(name: Option<&str>, limit: u32, window: u64) -> Option<HeaderValue> {
    let [limit_digits, window_digits] = &mut [Digits::new(); 2];
    let limit = limit_digits.format(limit);

    // A limit that allows or denies everything has no window.
    let [window_name, window] =
        if window == 0 { ["", ""] } else { [";w=", window_digits.format(window)] };

    match name {
        Some(name) => join(["\"", name, "\";q=", limit, window_name, window]),
        None => join([limit, window_name, window]),
    }
}
