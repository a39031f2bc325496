//! Hedges: when they start another attempt, and which answer counts.

use std::pin::Pin;
use std::time::Duration;

use voussoir_breaker::{Attempt, BreakerEvent, Hedge, HedgeBuilder, ManualClock, Random, Sleep};

use crate::common::{Events, Sim, sized};

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Starts another attempt after this delay, with an unlimited budget.
fn after(sim: &Sim, events: &Events, delay: Duration) -> HedgeBuilder<ManualClock> {
    let builder = Hedge::builder().delay(delay).max_ratio(10.0).observer(events.observer());
    builder.clock(sim.clock.clone())
}

/// Returns the number of started attempts, and of those that answered first.
fn counts(events: &Events) -> (usize, usize) {
    let events = events.take();
    let started = |event: &&BreakerEvent| matches!(event, BreakerEvent::HedgeStarted { .. });
    let started = events.iter().filter(started).count();
    (started, events.len() - started)
}

/// Makes attempts that take these times in milliseconds and then succeed or fail with their number.
fn work(
    sim: &Sim,
    plan: &[(u64, bool)],
) -> impl FnMut(Attempt) -> Pin<Box<dyn Future<Output = Result<u32, u32>>>> + use<> {
    let (sim, plan) = (sim.clone(), plan.to_vec());
    move |attempt| {
        let (millis, succeeds) = plan[attempt.number as usize - 1];
        let timer = sim.sleep(ms(millis));
        Box::pin(async move {
            timer.await;
            if succeeds { Ok(attempt.number) } else { Err(attempt.number) }
        })
    }
}

/// [43]
#[test]
fn a_call_that_is_ready_at_once_needs_no_timer() {
    let hedge = Hedge::builder().delay(ms(1_000)).build().expect("valid");
    let sleep = |_: Duration| -> std::future::Ready<()> { unreachable!("nothing to wait for") };
    assert_eq!(Sim::new().block_on(hedge.call_async(sleep, async |_| Ok::<_, ()>(7))), Ok(7));
}

/// [43]
#[test]
fn the_first_success_counts_and_the_last_failure() {
    for (hedges, plan, result, took, seen) in [
        (1, &[(9, true)][..], Ok(1), 9, (0, 0)),
        (1, &[(100, true), (5, true)], Ok(2), 15, (1, 1)),
        (2, &[(100, true), (200, true), (300, true)], Ok(1), 100, (2, 0)),
        (1, &[(20, false), (30, true)], Ok(2), 40, (1, 1)),
        (1, &[(50, false), (10, false)], Err(1), 50, (1, 0)),
        (1, &[(5, false)], Err(1), 5, (0, 0)),
    ] {
        let (sim, events) = (Sim::new(), Events::default());
        let hedge = after(&sim, &events, ms(10)).max_hedges(hedges).build().expect("valid");
        assert_eq!(sim.block_on(hedge.call_async(sim.clone(), work(&sim, plan))), result);
        assert_eq!((sim.elapsed(), sim.timers()), (ms(took), 0), "{plan:?}");
        assert_eq!(counts(&events), seen, "{plan:?}");
    }
}

/// A first poll that takes long delayed the second attempt as well.
#[test]
fn the_delay_starts_with_the_call() {
    let (sim, events) = (Sim::new(), Events::default());
    let hedge = after(&sim, &events, ms(100)).build().expect("valid");
    let result = sim.block_on(hedge.call_async(sim.clone(), |attempt| {
        let sim = &sim;
        async move {
            if attempt.number == 1 {
                sim.clock.advance(ms(80));
                std::future::pending::<()>().await;
            }
            Ok::<_, ()>(sim.elapsed())
        }
    }));
    assert_eq!(result, Ok(ms(100)));
}

/// [42] failsafe-go#141: without a budget, the running attempts ended as well.
#[test]
fn a_used_up_budget_does_not_end_the_call() {
    let (sim, events) = (Sim::new(), Events::default());
    let hedge = after(&sim, &events, ms(20)).max_hedges(2).max_ratio(1.0).build().expect("valid");
    let plan = [(200, true), (500, true)];
    assert_eq!(sim.block_on(hedge.call_async(sim.clone(), work(&sim, &plan))), Ok(1));
    assert_eq!((sim.elapsed(), counts(&events)), (ms(200), (1, 0)));
}

/// [43]
#[test]
fn a_quantile_needs_enough_calls() {
    let (sim, events) = (Sim::new(), Events::default());
    let builder = Hedge::builder().max_ratio(1.0).observer(events.observer());
    let hedge = builder.clock(sim.clock.clone()).build().expect("valid");
    for call in 0..20 {
        assert_eq!(hedge.delay(), None);
        let millis = if call == 7 { 500 } else { 10 };
        sim.block_on(hedge.call_async(sim.clone(), work(&sim, &[(millis, true)]))).expect("ok");
    }
    assert_eq!(counts(&events), (0, 0));
    let delay = hedge.delay().expect("20 calls");
    assert!(delay >= ms(10) && delay <= ms(11), "{delay:?}");
    let plan = [(200, true), (10, true)];
    assert_eq!(sim.block_on(hedge.call_async(sim.clone(), work(&sim, &plan))), Ok(2));
}

#[test]
fn the_budget_holds_if_all_calls_are_slow() {
    let (sim, events) = (Sim::new(), Events::default());
    let hedge = after(&sim, &events, ms(10)).max_ratio(0.1).build().expect("valid");
    for _ in 0..1_000 {
        let plan = [(50, true), (50, true)];
        sim.block_on(hedge.call_async(sim.clone(), work(&sim, &plan))).expect("ok");
    }
    let (hedges, _) = counts(&events);
    assert!((90..=100).contains(&hedges), "{hedges} of 1000");
}

/// The case of Dean and Barroso: a service with a rare, long tail.
#[test]
fn a_hedge_at_the_95th_percentile_cuts_the_tail() {
    let (sim, events) = (Sim::new(), Events::default());
    let builder = Hedge::builder().quantile(0.95).max_ratio(1.0).observer(events.observer());
    let hedge = builder.clock(sim.clock.clone()).build().expect("valid");
    let mut random = Random::seeded(7);
    let mut latency =
        move || if random.below(100) < 2 { 1_000 } else { 5 + u64::from(random.below(20)) };
    let calls = sized(2_000, 100_000);
    let mut took: Vec<_> = (0..calls)
        .map(|_| {
            let start = sim.elapsed();
            let plan = [(latency(), true), (latency(), true)];
            sim.block_on(hedge.call_async(sim.clone(), work(&sim, &plan))).expect("ok");
            sim.elapsed().saturating_sub(start)
        })
        .collect();
    took.sort_unstable();
    let share = counts(&events).0 as f64 / calls as f64;
    assert!(share <= 0.07, "{share}");
    let tail = took[calls * 99 / 100];
    assert!(tail <= ms(60), "the 99th percentile was 1 s, now it is {tail:?}");
}

#[test]
fn a_call_without_budget_waits_for_its_running_attempts() {
    let (sim, events) = (Sim::new(), Events::default());
    let hedge = after(&sim, &events, ms(10)).max_ratio(1.0).max_hedges(2).build().expect("valid");
    let result =
        sim.block_on(hedge.call_async(sim.clone(), work(&sim, &[(21, false), (12, false)])));
    assert_eq!((result, sim.elapsed(), counts(&events)), (Err(2), ms(22), (1, 0)));
}

#[test]
fn a_call_can_be_dropped_at_every_await() {
    for polls in 0..8 {
        let (sim, events) = (Sim::new(), Events::default());
        let hedge = after(&sim, &events, ms(10)).max_hedges(3).build().expect("valid");
        let plan = [(25, true); 4];
        let done = sim.poll_times(polls, hedge.call_async(sim.clone(), work(&sim, &plan)));
        assert_eq!(sim.timers(), 0, "after {polls} polls");
        assert_eq!(done.is_some(), polls >= 4, "10, 20, and 25 ms: {polls} polls");
    }
}

#[test]
fn invalid_options_are_refused() {
    for share in [0.0, 1.0, f64::NAN, -1.0] {
        assert_eq!(Hedge::builder().quantile(share).build().unwrap_err().option(), "quantile");
    }
    assert!(Hedge::builder().delay(ms(1)).quantile(0.5).build().is_err());
    assert!(Hedge::builder().max_hedges(1_001).build().is_err());
    assert!(Hedge::builder().max_ratio(f64::NAN).build().is_err());
}
