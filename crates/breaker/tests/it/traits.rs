//! Sizes, and which types can be sent to other threads.

use voussoir_breaker::*;

const fn shared<T: Send + Sync + Unpin>() {}
const fn copy<T: Copy>() {}

const _: () = {
    shared::<CircuitBreaker<ManualClock>>();
    shared::<CircuitBreakerBuilder>();
    shared::<Faults>();
    shared::<Hedge>();
    shared::<OwnedPermit<CircuitBreaker>>();
    shared::<Permit<'static, CircuitBreaker>>();
    shared::<RetryBudget>();

    copy::<Attempt>();
    copy::<BreakerConfig>();
    copy::<BreakerError<u8>>();
    copy::<BreakerEvent>();
    copy::<CallError<u8>>();
    copy::<Deadline>();
    copy::<Timeout>();
};

#[cfg(feature = "std")]
const _: () = {
    shared::<BreakerRegistry<String>>();
    shared::<Bulkhead>();
    shared::<BulkheadBuilder>();
    shared::<Permit<'static, Bulkhead>>();
    shared::<Policy<ManualClock>>();
};

#[test]
fn sizes_are_as_documented() {
    assert!(size_of::<CircuitBreaker>() <= 200, "{}", size_of::<CircuitBreaker>());
    assert_eq!(size_of::<Permit<'_, CircuitBreaker>>(), 24);
    assert!(size_of::<Retry>() <= 250, "{}", size_of::<Retry>());
    assert!(size_of::<RetryBudget>() <= 224, "{}", size_of::<RetryBudget>());
    assert_eq!(size_of::<Timeout>(), 16);
}

#[cfg(feature = "std")]
#[test]
fn the_size_of_a_bulkhead_is_as_documented() {
    assert!(size_of::<Bulkhead>() <= 250, "{}", size_of::<Bulkhead>());
}
