//! Checks how large the futures of our async methods are, measured in copies of the future that the
//! caller passes in.
//!
//! Each time an async function moves a future, the compiler reserves space for another copy. Nested
//! calls multiply these copies, until the future overflows the stack.

use std::future::pending;
use std::time::Duration;

use voussoir::breaker::{ErrorClass, Policy, Retry, RetryLoop};
use voussoir::cache::Cache;
use voussoir::cache::write_behind::WriteBehind;
use voussoir::quorum::{DvvSet, QueryOp, ReadOp, ReplicaSet, WriteOp};
use voussoir::ratelimit::Key;
use voussoir::redis::SharedLock;
use voussoir::tower::RateLimitLayer;

/// The size of the future that the caller passes in. It is far larger than any method's own state,
/// so dividing a future's size by this number gives the number of copies.
const WORK_BYTES: usize = 8_000;

type Users = Cache<u8, u8>;
type Versions = DvvSet<u8>;

async fn work<T>() -> T {
    let buffer = [0_u8; WORK_BYTES];
    let output = pending().await;
    std::hint::black_box(&buffer);
    output
}

fn query<T>() -> impl Future<Output = Result<T, ()>> {
    work()
}

/// Returns how many copies of `work` fit into the future that a call returns. Only the future's
/// type is needed, so the call never runs.
fn copies<T: 'static, F: Future>(_call: impl FnOnce(&'static mut T) -> F) -> usize {
    size_of::<F>() / WORK_BYTES
}

#[test]
fn no_method_holds_more_than_two_copies_of_a_future() {
    let time = Duration::ZERO;
    let up = ReplicaSet::EMPTY;
    let key = Key::new("ada");
    let classify = |(): &()| ErrorClass::Transient;

    // The second column is the allowed number of copies. It is 0 for methods that keep the future
    // on the heap.
    #[rustfmt::skip]
    let methods = [
        ("Cache::get_or_load_async", 0, copies::<Users, _>(|it| it.get_or_load_async(&1, |_| query()))),
        ("Cache::get_or_stale_async", 0, copies::<Users, _>(|it| it.get_or_stale_async(&1, time, |_| query()))),
        ("Cache::get_or_load_scoped_async", 1, copies::<Users, _>(|it| it.get_or_load_scoped_async(&1, |_| query()))),
        ("Cache::get_or_try_insert_async", 1, copies::<Users, _>(|it| it.get_or_try_insert_async(&1, |_| query()))),
        ("Cache::get_many_or_load_async", 1, copies::<Users, _>(|it| it.get_many_or_load_async([1], |_| query::<Vec<_>>()))),
        ("WriteBehind::get", 1, copies::<WriteBehind<u8, u8>, _>(|it| it.get(&1, query))),
        ("Policy::call_async", 1, copies::<Policy, _>(|it| it.call_async(|_| query::<()>()))),
        ("Policy::call_async_with", 1, copies::<Policy, _>(|it| it.call_async_with(|_| query::<()>(), classify, |_, _| {}))),
        ("Policy::call_once_async", 2, copies::<Policy, _>(|it| it.call_once_async(query::<()>()))),
        ("Policy::call_once_async_with", 2, copies::<Policy, _>(|it| it.call_once_async_with(query::<()>(), classify))),
        ("RetryLoop::attempt", 1, copies::<RetryLoop<()>, _>(|it| it.attempt(|_| query::<()>()))),
        ("RetryLoop::attempt_with", 1, copies::<RetryLoop<()>, _>(|it| it.attempt_with(|_| query::<()>(), classify, |_, _| {}))),
        ("Retry::call_async", 1, copies::<Retry, _>(|it| it.call_async(query::<()>))),
        ("Retry::call_async_if", 1, copies::<Retry, _>(|it| it.call_async_if(query::<()>, |(), _| None))),
        ("SharedLock::run", 1, copies::<SharedLock, _>(|it| it.run("key", |_| work::<()>()))),
        ("SharedLock::run_within", 1, copies::<SharedLock, _>(|it| it.run_within("key", time, |_| work::<()>()))),
        ("SharedLock::try_run", 1, copies::<SharedLock, _>(|it| it.try_run("key", |_| work::<()>()))),
        ("RateLimitLayer::check_with", 1, copies::<RateLimitLayer, _>(|it| it.check_with(&key, 1, |_, _| work()))),
        ("WriteOp::run", 0, copies::<WriteOp, _>(|it| it.run(up, |_, _| work(), |_| {}))),
        ("ReadOp::run", 0, copies::<ReadOp<Versions>, _>(|it| it.run(up, |_, _| work(), |_, _| {}))),
        ("QueryOp::run", 0, copies::<QueryOp<Versions>, _>(|it| it.run(up, |_| work()))),
    ];

    let too_large: Vec<_> = methods.iter().filter(|(_, most, copies)| copies > most).collect();
    assert!(too_large.is_empty(), "{too_large:?}");
}

#[test]
fn nested_loads_hold_one_copy_of_the_innermost_future() {
    let nested = copies::<Users, _>(|users| {
        let users = &*users;
        let inner = move |_| users.get_or_load_scoped_async(&1, |_| query());
        let middle = move |_| users.get_or_load_scoped_async(&2, inner);
        users.get_or_load_scoped_async(&3, middle)
    });
    assert_eq!(nested, 1);
}
