//! Shows how jitter and a retry budget protect a server.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::future::ready;
use std::task::{Context, Waker};
use std::time::Duration;

use voussoir::breaker::{Backoff, ErrorClass, Policy, Retry};
use voussoir::time::{ManualClock, Nanos};
use voussoir_benches::svg::{Picture, WIDTH};

use super::File;

pub(super) fn draw() -> Vec<File> {
    vec![("outage.svg", outage())]
}

pub(super) fn draw_backoff() -> Vec<File> {
    vec![("herd.svg", herd())]
}

const BASE: Duration = Duration::from_millis(100);

/// Draws the retry times of 1,000 clients that all failed at the same moment.
fn herd() -> String {
    const ROW: f64 = 62.0;
    const LEFT: f64 = 130.0;
    const PLOT: f64 = WIDTH - 110.0 - LEFT;
    const MILLIS: u64 = 4_000;
    const BIN: u64 = 20;

    let cap = Duration::from_secs(10);
    let exponential = Backoff::exponential(BASE).cap(cap);
    let rows = [("no jitter", exponential.clone()), ("jitter", exponential.jitter())];

    let height = 34.0 + ROW * rows.len() as f64 + 30.0;
    let mut picture = Picture::new(
        height,
        "When 1,000 clients retry that failed at the same time, over four seconds. Without \
         jitter, all retry at the same moments; with jitter, they spread out.",
    );
    picture.text(
        LEFT,
        20.0,
        "start",
        "retries of 1,000 clients that failed at 0 s (square-root scale)",
    );
    picture.text(WIDTH, 20.0, "end", "most in 20 ms");

    for (row, (name, backoff)) in rows.into_iter().enumerate() {
        let bottom = 34.0 + ROW * (row + 1) as f64;
        let mut bins = vec![0_u32; (MILLIS / BIN) as usize];
        for _ in 0..1_000 {
            let mut at = Duration::ZERO;
            for delay in (1..u32::MAX).map(|failures| backoff.delay(failures)) {
                at += delay;
                let Some(bin) = bins.get_mut((at.as_millis() as u64 / BIN) as usize) else { break };
                *bin += 1;
            }
        }

        picture.area((LEFT, bottom), PLOT, (ROW - 12.0) / 1_000_f64.sqrt(), &bins);
        picture.text(LEFT - 10.0, bottom - 4.0, "end", name);
        let most = bins.iter().max().copied().unwrap_or(0);
        picture.text(WIDTH, bottom - 4.0, "end", &most.to_string());
    }

    for second in 0..=MILLIS / 1_000 {
        let x = LEFT + PLOT * second as f64 * 1_000.0 / MILLIS as f64;
        picture.text(x, height - 10.0, "middle", &format!("{second} s"));
    }
    picture.finish()
}

const SECONDS: u64 = 60;

/// Simulates a server that gets 100 calls per second and fails from 15 s to 40 s. Returns the
/// number of attempts in each second.
fn simulate(has_budget: bool) -> Vec<u32> {
    let clock = &ManualClock::new();
    let retry = Retry::new(Backoff::exponential(BASE).jitter()).max_attempts(4);
    let new_policy = || {
        Policy::builder()
            .timeout(Duration::from_secs(30))
            .attempt_timeout(Duration::from_secs(10))
            .retry(retry.clone())
            .idempotent()
            .clock(clock)
            .build()
    };
    // To simulate having no budget, give each call its own policy. A policy's budget never runs out
    // for a single call.
    let count = if has_budget { 1 } else { SECONDS * 100 };
    let policies: Vec<_> = (0..count).map(|_| new_policy().expect("valid options")).collect();

    let wake_at = Cell::new(Nanos::ZERO);
    let outage = Nanos::from_secs(15)..Nanos::from_secs(40);
    let work = |_| ready(if outage.contains(&clock.now()) { Err(()) } else { Ok(()) });
    let mut seconds = vec![0_u32; SECONDS as usize];
    let mut calls = Vec::new();
    let starts = (0..SECONDS * 100).map(|call| Reverse((call * 10_000_000, call as usize)));
    let mut events: BinaryHeap<_> = starts.collect();

    while let Some(Reverse((at, call))) = events.pop() {
        clock.set(Nanos::from_nanos(at));
        let second = at / 1_000_000_000;
        if let Some(count) = seconds.get_mut(second as usize) {
            *count += 1;
        }
        if call == calls.len() {
            calls.push(Box::pin(policies[call % policies.len()].call_async_with(
                work,
                |()| ErrorClass::Transient,
                |_, delay| wake_at.set(clock.now().saturating_add(delay)),
            )));
        }
        if calls[call].as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            events.push(Reverse((wake_at.get().as_nanos(), call)));
        }
    }
    seconds
}

/// Draws the load of a failing server with and without a retry budget.
fn outage() -> String {
    const TOP: f64 = 40.0;
    const BOTTOM: f64 = 240.0;
    const LEFT: f64 = 60.0;
    const RIGHT: f64 = WIDTH - 110.0;
    const MOST: f64 = 400.0;

    let without = simulate(false);
    let with = simulate(true);

    let mean = |seconds: &[u32]| seconds[15..40].iter().sum::<u32>() / 25;
    let label = format!(
        "Attempts per second at a server that gets 100 calls per second and fails from second 15 \
         to 40. Without a retry budget, it gets {} on average; with the default budget, {}.",
        mean(&without),
        mean(&with)
    );

    let mut picture = Picture::new(BOTTOM + 36.0, &label);
    let x = |second: f64| LEFT + (RIGHT - LEFT) * second / SECONDS as f64;
    let y = |count: f64| BOTTOM - (BOTTOM - TOP) * count / MOST;
    picture.text(LEFT, 20.0, "start", "attempts per second at a server with 100 calls per second");
    picture.rectangle((x(15.0), TOP), (x(40.0) - x(15.0), BOTTOM - TOP), 0.08);
    picture.text(x(27.5), BOTTOM - 12.0, "middle", "the server fails");
    for count in [0.0, 100.0, 200.0, 300.0, 400.0] {
        picture.rule((LEFT, y(count)), (RIGHT, y(count)));
        picture.text(LEFT - 8.0, y(count) + 4.0, "end", &format!("{count}"));
    }

    for (seconds, dashes) in [(&without, "6 4"), (&with, "")] {
        let points = seconds.iter().enumerate();
        let points =
            points.map(|(second, &count)| (x(second as f64 + 0.5), y(f64::from(count).min(MOST))));
        picture.line(points, dashes);
    }
    picture.text(RIGHT + 8.0, y(f64::from(without[38])) + 4.0, "start", "no budget");
    picture.text(RIGHT + 8.0, y(f64::from(with[38])) - 4.0, "start", "default budget");

    for second in (0..=SECONDS).step_by(10) {
        picture.text(x(second as f64), BOTTOM + 22.0, "middle", &format!("{second} s"));
    }
    picture.finish()
}
