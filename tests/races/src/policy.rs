use std::future::{pending, ready};
use std::time::Duration;

use shuttle::future::yield_now;
use voussoir_breaker::{Attempt, Bulkhead, CircuitBreaker, ErrorClass, Hedge, Policy};
use voussoir_core::internal::Random;
use voussoir_ratelimit::{RateLimiter, TokenBucket};

use crate::race::{draw, linearizable, race};
use crate::support::{Counter, block_on, cancel, clock, hasty_clock};

const SECOND: Duration = Duration::from_secs(1);
const REFUSED: ErrorClass = ErrorClass::Refused { retry_after: Some(SECOND) };

#[test]
fn hedges_stay_within_their_budget() {
    /// Makes a call, and returns whether it was hedged. The call is polled twice, so that the
    /// hedge's timer fires. The first attempt hangs, so the call completes only if it was hedged.
    fn is_hedged(policy: &Policy) -> bool {
        let work = async |attempt: Attempt| {
            if attempt.is_hedge { Ok::<_, ()>(()) } else { pending().await }
        };
        let mut call = Box::pin(policy.call_async(work));
        cancel(&mut call).or_else(|| cancel(call)).is_some()
    }

    let new = |_: &mut Random| {
        let hedge = Hedge::new(Duration::ZERO).budget(0.0);
        let policy = Policy::builder().no_timeout().hedge(hedge).clock(hasty_clock());
        let policy = policy.build().unwrap();

        // The budget has a reserve of ten hedges. Use nine, so that the threads race for the last
        // one.
        assert!((0..9).all(|_| is_hedged(&policy)));
        policy
    };
    let client = role!(|policy: Policy| [is_hedged(policy)]);
    linearizable(new, &[client; 2], is_hedged);
}

#[test]
fn with_pause_on_refusal_concurrent_attempts_are_spaced_out_after_the_pause() {
    fn call(policy: &Policy, result: Result<(), ErrorClass>) -> bool {
        block_on(policy.call_async_with(|_| ready(result), |&class| class, |_, _| {})).is_ok()
    }

    let new = |_: &mut Random| {
        let time = Counter::default();
        let now = time.clone();
        let builder = Policy::builder().no_timeout().clock(clock(move || now.get()));
        let policy = builder.pause_on_refusal().rate_limit_max_wait(Duration::ZERO);
        let policy = policy.build().unwrap();

        call(&policy, Err(REFUSED));
        time.add(1_000_000_000);
        policy
    };
    let client = role!(|policy: Policy| [call(policy, Ok(()))]);
    linearizable(new, &[client; 2], |policy| call(policy, Ok(())));
}

/// A policy with two rate limiters that never refill. The policy's timers fire at their second poll
/// (see `hasty_clock`).
struct Api {
    policy: Policy,
    limiters: [RateLimiter; 2],
    /// Two counters: how many attempts were sent, and their total cost in tokens.
    sent: [Counter; 2],
}

impl Api {
    const TOKENS: u32 = 3;

    fn new(random: &mut Random) -> Self {
        let limiters = [(); 2].map(|()| {
            let builder = RateLimiter::builder(TokenBucket::per_second(Self::TOKENS));
            builder.max_keys(1).clock(clock(|| 0)).build().unwrap()
        });
        let builder = Policy::builder()
            .timeout(*draw(&[SECOND, Duration::MAX], random))
            .hedge(Hedge::new(SECOND / 100))
            .breaker(CircuitBreaker::builder())
            .bulkhead(Bulkhead::builder(2).queue(2, SECOND / 50))
            .rate_limit(limiters[0].clone())
            .cost_limit(limiters[1].clone())
            .pause_on_refusal()
            .rate_limit_max_wait(SECOND)
            .clock(hasty_clock());
        Self { policy: builder.build().unwrap(), limiters, sent: Default::default() }
    }

    async fn call(&self, cost: u32, result: Result<(), ErrorClass>) -> bool {
        let work = async |_| {
            self.sent[0].add(1);
            self.sent[1].add(cost.into());
            for _ in 0..Random::from_entropy().below(4) {
                yield_now().await;
            }
            result
        };
        let policy = self.policy.for_key(&cost).with_cost(cost);
        policy.call_async_with(work, |&class| class, |_, _| {}).await.is_ok()
    }
}

#[test]
fn concurrent_calls_leak_no_rate_limit_tokens_or_bulkhead_permits() {
    let any = role!(|api: Api| [
        block_on(api.call(1, Ok(()))),
        block_on(api.call(2, Ok(()))),
        block_on(api.call(1, Err(REFUSED))),
        cancel(api.call(1, Ok(()))),
        api.policy.breaker().unwrap().isolate(),
    ]);
    race(Api::new, &[any; 3], |api| {
        for (limiter, sent) in api.limiters.iter().zip(&api.sent) {
            let used = Api::TOKENS - limiter.peek_n("policy", 0).remaining();
            assert_eq!(u64::from(used), sent.get());
        }

        let bulkhead = api.policy.bulkhead().unwrap();
        assert_eq!((bulkhead.available(), bulkhead.waiting()), (2, 0));
    });
}
