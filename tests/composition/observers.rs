//! Services want both metrics and logs, so a second observer must not replace the first one.

use std::sync::Mutex;

use voussoir::breaker::CircuitBreaker;
use voussoir::cache::Cache;
use voussoir::ratelimit::{RateLimiter, TokenBucket};

#[test]
fn adding_a_second_observer_does_not_replace_the_first() {
    static HEARD: Mutex<Vec<u8>> = Mutex::new(Vec::new());
    fn hear(observer: u8) {
        HEARD.lock().unwrap().push(observer);
    }

    let limiter = RateLimiter::builder(TokenBucket::per_second(1));
    let limiter = limiter.observer(|_| hear(1)).observer(|_| hear(2)).build().unwrap();
    assert!(limiter.check("all").is_allowed());

    let breaker = CircuitBreaker::builder().consecutive_failures(1);
    let breaker = breaker.observer(|_| hear(3)).observer(|_| hear(4)).build().unwrap();
    breaker.try_acquire().unwrap().failure();

    let cache =
        Cache::<u8, u8>::builder(1).observer(|_| hear(5)).observer(|_| hear(6)).build().unwrap();
    cache.insert(0, 0);
    cache.remove(&0);

    assert_eq!(*HEARD.lock().unwrap(), [1, 2, 3, 4, 5, 6]);
}
