use std::sync::Mutex;
use std::time::Duration;

use parking_lot::switch;
use voussoir_breaker::{Bulkhead, BulkheadPermit, CircuitBreaker, CircuitOpen, Outcome, Permit};
use voussoir_core::internal::Random;

use crate::race::{draw, linearizable, race};
use crate::support::{Counter, block_on, cancel, clock};

/// A breaker that is closed, open, or half-open, and its running calls.
struct Calls {
    breaker: CircuitBreaker,
    /// The calls from before the race. They are all alike, so it does not matter which one ends.
    earlier: Mutex<Vec<Permit>>,
    later: Mutex<Vec<Permit>>,
}

impl Calls {
    fn new(random: &mut Random) -> Self {
        let time = Counter::default();
        let now = time.clone();
        let builder = CircuitBreaker::builder().consecutive_failures(2).half_open_calls(7);
        let breaker = builder.clock(clock(move || now.get())).build().unwrap();
        let start = |calls| (0..calls).flat_map(|_| breaker.try_acquire()).collect::<Vec<_>>();

        // The tenth success opens the tally.
        start(10).into_iter().for_each(Permit::success);
        if random.below(2) == 0 {
            start(*draw(&[0, 1, 2, 2], random)).into_iter().for_each(Permit::failure);
            time.add(*draw(&[0, 1_000_000_000], random));
        }
        Self { earlier: start(6).into(), later: Mutex::default(), breaker }
    }

    fn start(&self) -> Result<(), CircuitOpen> {
        let permit = self.breaker.try_acquire()?;
        self.later.lock().unwrap().push(permit);
        Ok(())
    }

    fn end(&self, outcome: Outcome) {
        let permit = self.earlier.lock().unwrap().pop();
        if let Some(permit) = permit {
            permit.finish(outcome);
        }
    }
}

#[test]
fn a_breaker_is_linearizable_although_most_calls_take_no_lock() {
    let healthy = role!(|calls: Calls| [calls.end(Outcome::Success)]);
    let any = role!(|calls: Calls| [
        calls.start(),
        calls.end(Outcome::Success),
        calls.end(Outcome::Failure),
        calls.breaker.stats(),
        calls.breaker.reset(),
        calls.breaker.isolate(),
    ]);
    linearizable(Calls::new, &[healthy, any, any], |calls| (calls.breaker.stats(), calls.start()));
}

/// A bulkhead with up to two permits.
struct Pool {
    bulkhead: Bulkhead,
    started: Counter,
    ended: Counter,
}

impl Pool {
    fn new(random: &mut Random) -> Self {
        let builder = Bulkhead::builder(1 + random.below(2)).clock(clock(|| 0));
        let bulkhead = builder.queue(1 + random.below(3), Duration::MAX).build();
        Self { bulkhead, started: Counter::default(), ended: Counter::default() }
    }

    fn work(&self, _permit: BulkheadPermit) {
        assert!(self.started.add(1) - self.ended.get() <= 2);
        switch();
        self.ended.add(1);
    }

    async fn call(&self, client: Bulkhead) -> bool {
        client.acquire_async().await.map(|permit| self.work(permit)).is_ok()
    }
}

#[test]
fn a_bulkhead_with_keys_loses_neither_a_permit_nor_a_wake_up() {
    let any = role!(|pool: Pool| [
        block_on(pool.call(pool.bulkhead.clone())),
        block_on(pool.call(pool.bulkhead.for_key("ann"))),
        block_on(pool.call(pool.bulkhead.for_key("bob").with_priority(1))),
        cancel(pool.call(pool.bulkhead.for_key("ann"))),
        pool.bulkhead.try_acquire().map(|permit| pool.work(permit)),
        pool.bulkhead.set_limit(Random::from_entropy().below(3)),
    ]);
    race(Pool::new, &[any; 4], |Pool { bulkhead, .. }| {
        assert_eq!((bulkhead.available(), bulkhead.waiting()), (bulkhead.limit(), 0));
    });
}
