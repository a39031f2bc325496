//! Generated callers wait for a limit, while some of them give up, or are no longer polled. The
//! line must keep moving for the others.

use std::cell::RefCell;
use std::future::{poll_fn, ready};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use test_support::{cases, seed};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{Instant, sleep, timeout};
use voussoir_breaker::{Attempt, ErrorClass, Policy, Retry};
use voussoir_core::internal::Random;
use voussoir_ratelimit::{RateLimiter, TokenBucket};

use crate::common::{MS, SECOND};
use crate::rate_limit::Remote;

/// Both limits grant the most expensive call within 50 ms.
const LIMITS: [TokenBucket; 2] =
    [TokenBucket::per_second(100).burst(5), TokenBucket::per_second(150).burst(20)];

/// The times at which attempts were admitted.
type Log = Rc<RefCell<Vec<Instant>>>;
type Call = LocalBoxFuture<'static, ()>;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Line {
    Limiter,
    Policy,
    RemotePolicy,
}

#[derive(Clone, Copy, Debug)]
enum Caller {
    Patient,
    TimesOut,
    /// This caller and the next two poll their call only a few times at first.
    Drops,
    ComesBack,
    Leaks,
}

#[derive(Clone, Copy, Debug)]
struct Scene {
    line: Line,
    keys: u32,
    priorities: u32,
    /// The `Retry-After` of the server's occasional refusals, which pauses a policy.
    pause: Option<Duration>,
}

#[tokio::test(start_paused = true)]
async fn no_caller_hangs_behind_unpolled_or_leaked_calls() {
    use Caller::{ComesBack, Drops, Leaks, Patient, TimesOut};

    // Only the other callers' timers can notice an unpolled call, and they back off in a long wait.
    search(&[Patient, Patient, Patient, TimesOut, Drops, ComesBack, Leaks], 30 * SECOND).await;
}

/// Those timers would hide a lost wake-up, so this test allows only the wait for one call's tokens,
/// for a pause, and for a few round trips.
#[tokio::test(start_paused = true)]
async fn no_wake_up_is_lost_when_callers_give_up() {
    search(&[Caller::Patient, Caller::Patient, Caller::TimesOut, Caller::Drops], 100 * MS).await;
}

async fn search(callers: &[Caller], max_stall: Duration) {
    for seed in (seed()..).take(cases(150, 5_000)) {
        Random::seed_thread(seed);
        let random = &mut Random::seeded(seed);
        let scene = Scene {
            line: one_of(random, &[Line::Limiter, Line::Policy, Line::RemotePolicy]),
            keys: one_of(random, &[0, 2, 11]),
            priorities: one_of(random, &[1, 3]),
            pause: one_of(random, &[None, Some(30 * MS)]),
        };

        let play = timeout(600 * SECOND, longest_stall(scene, callers, random));
        let stall = LocalSet::new().run_until(play).await.unwrap_or(Duration::MAX);
        assert!(stall <= max_stall, "VOUSSOIR_SEED={seed}, {scene:?}: stalled for {stall:?}");
    }
}

/// Plays 60 calls, and returns the longest time in which a patient caller saw no attempt admitted.
async fn longest_stall(scene: Scene, callers: &[Caller], random: &mut Random) -> Duration {
    let limiter = RateLimiter::new(LIMITS[0]);
    let policy = policy(scene, limiter.clone());
    let log = Log::default();
    let mut tasks = JoinSet::new();

    for _ in 0..60 {
        let cost = 1 + random.below(5);
        let call = match scene.line {
            Line::Limiter => wait_directly(limiter.clone(), cost, Rc::clone(&log)).boxed_local(),
            _ => call_policy(scene, &policy.with_cost(cost), Rc::clone(&log), random),
        };
        let caller = one_of(random, callers);
        tasks.spawn_local(caller.run(call, 1 + random.below(7), random.below(900) * MS));

        sleep(random.below(12) * MS).await;
        match random.below(30) {
            0 => limiter.refund("all", 5),
            1 => _ = limiter.reconfigure(RateLimiter::builder(one_of(random, &LIMITS))).unwrap(),
            _ => {}
        }
    }

    let mut longest = Duration::ZERO;
    for (from, to) in tasks.join_all().await.into_iter().flatten() {
        for &[one, next] in log.borrow().array_windows() {
            longest = longest.max(next.min(to).saturating_duration_since(one.max(from)));
        }
    }
    longest
}

fn policy(scene: Scene, limiter: RateLimiter) -> Policy {
    let options = Policy::builder()
        .no_timeout()
        .retry(Retry::new(MS).budget(f64::INFINITY))
        .pause_on_refusal()
        .rate_limit_key("all")
        .rate_limit_max_wait(Duration::MAX);

    let options = if scene.line == Line::RemotePolicy {
        options.cost_limit(Remote { limiter, round_trip: 3 * MS, requests: Arc::default() })
    } else {
        options.cost_limit(limiter)
    };
    options.build().unwrap()
}

async fn wait_directly(limiter: RateLimiter, cost: u32, log: Log) {
    limiter.until_ready_within("all", cost, Duration::MAX).await.unwrap();
    log.borrow_mut().push(Instant::now());
}

fn call_policy(scene: Scene, policy: &Policy, log: Log, random: &mut Random) -> Call {
    let mut policy = policy.with_priority(random.below(scene.priorities) as u8);
    if scene.keys > 0 {
        policy = policy.for_key(&random.below(scene.keys));
    }

    let is_refused_once = random.below(8) == 0;
    let work = move |attempt: Attempt| {
        log.borrow_mut().push(Instant::now());
        let refusal = ErrorClass::Refused { retry_after: scene.pause };
        ready(if is_refused_once && attempt.number == 1 { Err(refusal) } else { Ok(()) })
    };
    Box::pin(async move { policy.call_async_with(work, |&class| class, |_, _| {}).await.unwrap() })
}

impl Caller {
    /// Makes the call. A patient caller returns when its wait began and ended.
    async fn run(self, mut call: Call, polls: u32, time: Duration) -> Option<(Instant, Instant)> {
        let start = Instant::now();
        match self {
            Self::Patient => return call.map(|()| Some((start, Instant::now()))).await,
            Self::TimesOut => _ = timeout(time, call).await,
            _ if finishes_within(polls, &mut call).await => {}
            Self::Drops => drop(call),
            Self::ComesBack => sleep(time).then(|()| call).await,
            Self::Leaks => std::mem::forget(call),
        }
        None
    }
}

async fn finishes_within(mut polls: u32, call: &mut Call) -> bool {
    poll_fn(|context| {
        polls -= 1;
        let is_done = call.poll_unpin(context).is_ready();
        if is_done || polls == 0 { Poll::Ready(is_done) } else { Poll::Pending }
    })
    .await
}

fn one_of<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len() as u32) as usize]
}
