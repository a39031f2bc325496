//! Circuit breakers by key: which ones are kept, and which ones make room.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use voussoir_breaker::{BreakerRegistry, BreakerState, CircuitBreaker, ManualClock};

const IDLE: Duration = Duration::from_secs(10 * 60);

fn registry(max_keys: usize) -> (BreakerRegistry<String, ManualClock>, ManualClock) {
    let clock = ManualClock::new();
    let builder = CircuitBreaker::builder().window(2).clock(clock.clone());
    (BreakerRegistry::new(builder, max_keys).expect("valid"), clock)
}

fn trip(breaker: &CircuitBreaker<ManualClock>) {
    while let Ok(permit) = breaker.try_acquire() {
        permit.failure();
    }
}

#[test]
fn each_key_has_its_own_breaker() {
    let (hosts, _) = registry(10);
    trip(&hosts.get("a").expect("room"));
    assert_eq!(hosts.get("a").expect("known").state(), BreakerState::Open);
    assert_eq!(hosts.get("b").expect("room").state(), BreakerState::Closed);
    assert!(Arc::ptr_eq(&hosts.get("b").expect("known"), &hosts.peek("b").expect("known")));
    assert!(hosts.peek("c").is_none());
    let mut seen = Vec::new();
    hosts.for_each(|key, breaker| seen.push((key.clone(), breaker.state().name())));
    seen.sort();
    assert_eq!(seen, [("a".to_owned(), "open"), ("b".to_owned(), "closed")]);
}

#[test]
fn only_idle_breakers_make_room() {
    let (hosts, clock) = registry(2);
    let held = hosts.get("held").expect("room");
    hosts.get("idle").expect("room");
    let full = hosts.get("new").unwrap_err();
    assert_eq!(full.to_string(), "breaker registry full: 2 keys in use");
    clock.advance(IDLE);
    hosts.get("new").expect("replaces the idle breaker");
    assert!(hosts.peek("idle").is_none());
    assert!(Arc::ptr_eq(&held, &hosts.peek("held").expect("kept")));
    assert_eq!(hosts.len(), 2);
}

#[test]
fn a_flood_of_keys_closes_no_open_breaker() {
    let (hosts, clock) = registry(100);
    trip(&hosts.get("bad").expect("room"));
    for round in 0..1_000 {
        let _ = hosts.get(format!("key-{round}").as_str());
        clock.advance(Duration::from_millis(500));
    }
    assert_eq!(hosts.get("bad").expect("known").state(), BreakerState::Open);
    assert!(hosts.len() <= 100);
}

/// A new key examined every entry of a full registry, which took half a second with a million keys.
#[test]
fn a_new_key_examines_few_entries_of_a_full_registry() {
    const KEYS: usize = 10_000;
    let (hosts, clock) = registry(KEYS);
    let breakers: Vec<_> = (0..KEYS).map(|key| hosts.get(&*key.to_string())).collect();
    // A fifth of the breakers is idle. If a key examined all entries, it would remove all of them.
    let held: Vec<_> = breakers.into_iter().enumerate().filter(|(key, _)| key % 5 > 0).collect();
    clock.advance(IDLE);
    for key in 0..50 {
        let before = hosts.len();
        let _ = hosts.get(&*format!("new-{key}"));
        let removed = before.saturating_sub(hosts.len());
        assert!(removed <= 136, "{removed} of {before} entries removed at once");
    }
    drop(held);
}

#[test]
fn open_and_isolated_breakers_are_not_idle() {
    let (hosts, clock) = registry(2);
    hosts.get("isolated").expect("room").isolate();
    hosts.get("open").expect("room").trip_for(Duration::from_secs(3600));
    clock.advance(Duration::from_secs(59 * 60));
    assert!(hosts.get("new").is_err());
    clock.advance(Duration::from_secs(60));
    assert!(hosts.get("new").is_ok());
    assert_eq!(hosts.get("isolated").expect("kept").state(), BreakerState::Isolated);
}

#[test]
fn idle_breakers_disappear_as_new_keys_arrive() {
    let (hosts, clock) = registry(1_000_000);
    for round in 0..2_000 {
        hosts.get(format!("key-{round}").as_str()).expect("room");
        clock.advance(Duration::from_secs(1));
    }
    // 600 breakers are in use.
    assert!(hosts.len() < 2_000, "{} kept", hosts.len());
}

#[test]
fn a_clock_that_is_set_back_makes_no_breaker_immortal() {
    let (hosts, clock) = registry(1);
    clock.advance(Duration::from_secs(10 * 3600));
    hosts.get("old").expect("room");
    clock.set(clock.now().saturating_sub(Duration::from_secs(9 * 3600)));
    assert!(hosts.get("new").is_err());
    clock.advance(IDLE);
    assert!(hosts.get("new").is_ok());
}

#[test]
fn a_removed_breaker_still_works() {
    let (hosts, _) = registry(1);
    let held = hosts.get("a").expect("room");
    assert!(Arc::ptr_eq(&held, &hosts.remove("a").expect("known")));
    assert!(!Arc::ptr_eq(&held, &hosts.get("a").expect("a new one")));
}

#[test]
fn threads_that_ask_at_once_get_the_same_breaker() {
    for _ in 0..100 {
        let (hosts, _) = registry(1);
        let breakers = thread::scope(|scope| {
            let threads = [(); 4].map(|()| scope.spawn(|| hosts.get("a").expect("room")));
            threads.map(|thread| thread.join().expect("no panic"))
        });
        assert!(breakers.windows(2).all(|pair| Arc::ptr_eq(&pair[0], &pair[1])));
    }
}

#[test]
fn invalid_options_are_refused() {
    assert!(BreakerRegistry::<String>::new(CircuitBreaker::builder(), 0).is_err());
    let invalid = CircuitBreaker::builder().failure_rate(2.0);
    assert!(BreakerRegistry::<String>::new(invalid, 1).is_err());
}
