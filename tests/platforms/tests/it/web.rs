//! Behavior that is specific to JavaScript hosts.

use std::io;
use std::time::Duration;

use voussoir::breaker::{Backoff, Bulkhead, ErrorClass, Policy, Retry};
use voussoir::idgen::Snowflake;
use voussoir::quorum::ActorId;
use voussoir::ratelimit::{RateLimiter, TokenBucket};
use wasm_bindgen_test::{console_log, wasm_bindgen_test as test};

fn succeed() -> io::Result<()> {
    Ok(())
}

/// `.ci/platforms` runs this test twice, and checks that the random values differ between the runs.
#[test]
#[ignore = "only prints"]
fn print_random_values() {
    let backoff = Backoff::exponential(Duration::from_secs(1)).jitter();
    console_log!("random actor: {}", ActorId::random());
    console_log!("random jitter: {:?}", backoff.delay(1));
}

/// In Cloudflare Workers, the clocks stand still while code runs.
#[test]
fn snowflake_next_returns_an_error_instead_of_hanging_if_the_clocks_stand_still() {
    let freeze = "const [date, steady] = [Date.now, performance.now];
        const [day, time] = [Date.now(), performance.now()];
        Date.now = () => day;
        performance.now = () => time;
        () => { Date.now = date; performance.now = steady; }";
    let thaw = js_sys::Function::from(js_sys::eval(freeze).unwrap());

    let ids = Snowflake::builder(crate::four_ids_per_millisecond()).worker(7).build().unwrap();
    let has_failed = (0..5).any(|_| ids.next().is_err());

    thaw.call0(&thaw).unwrap();
    assert!(has_failed);
}

#[test]
#[should_panic(expected = "use `until_ready_within` instead")]
fn until_ready_blocking_panics_and_names_its_async_alternative() {
    let limiter = RateLimiter::new(TokenBucket::per_second(1));
    let _ = limiter.until_ready_blocking("ada", 1, Duration::from_secs(1));
}

#[test]
#[should_panic(expected = "use `call_async` instead")]
fn retry_call_panics_and_names_its_async_alternative() {
    let _ = Retry::default().call(succeed);
}

#[test]
#[should_panic(expected = "use `call_async_if` instead")]
fn retry_call_if_panics_and_names_its_async_alternative() {
    let _ = Retry::default().call_if(succeed, |_, delay| Some(delay));
}

#[test]
#[should_panic(expected = "use `call_async` instead")]
fn policy_call_panics_and_names_its_async_alternative() {
    let _ = Policy::builder().no_timeout().build().unwrap().call(|_| succeed());
}

#[test]
#[should_panic(expected = "use `call_async_with` instead")]
fn policy_call_with_panics_and_names_its_async_alternative() {
    let policy = Policy::builder().no_timeout().build().unwrap();
    let _ = policy.call_with(|_| succeed(), |_| ErrorClass::Transient, |_, _| {});
}

#[test]
#[should_panic(expected = "use `acquire_async` instead")]
fn bulkhead_acquire_panics_and_names_its_async_alternative() {
    let _ = Bulkhead::builder(1).build().acquire();
}
