//! Shows a circuit breaker during an outage.

use voussoir::breaker::{BreakerState, CircuitBreaker};
use voussoir::time::{ManualClock, Nanos};
use voussoir_benches::svg::{Picture, WIDTH};

use super::File;

const SECONDS: u64 = 70;
const CALLS_PER_SECOND: u64 = 20;
/// The second in which the service starts to fail, and the one in which it recovers.
const OUTAGE: (u64, u64) = (15, 40);

/// One second of the simulation: how many calls succeeded, failed, or were refused, and the
/// breaker's state after each call.
#[derive(Default)]
struct Second {
    succeeded: u64,
    failed: u64,
    refused: u64,
    states: Vec<BreakerState>,
}

fn simulate() -> Vec<Second> {
    let clock = ManualClock::new();
    let breaker = CircuitBreaker::builder().clock(&clock).build().expect("valid options");

    let second = |second| {
        let mut seen = Second::default();
        let fails = (OUTAGE.0..OUTAGE.1).contains(&second);
        for call in 0..CALLS_PER_SECOND {
            let now = Nanos::from_millis(second * 1_000 + call * 1_000 / CALLS_PER_SECOND);
            clock.set(now);
            match breaker.try_acquire() {
                Err(_) => seen.refused += 1,
                Ok(permit) if fails => {
                    permit.failure();
                    seen.failed += 1;
                }
                Ok(permit) => {
                    permit.success();
                    seen.succeeded += 1;
                }
            }
            seen.states.push(breaker.state());
        }
        seen
    };

    (0..SECONDS).map(second).collect()
}

pub(super) fn draw() -> Vec<File> {
    let seconds = simulate();
    let total = |count: fn(&Second) -> u64| seconds.iter().map(count).sum::<u64>();
    let failed = total(|second| second.failed);
    let refused = total(|second| second.refused);
    let label = format!(
        "A service gets {CALLS_PER_SECOND} calls per second and fails for {} seconds. The breaker \
         opens, lets a few probes through at growing intervals, and closes at the first success. \
         {failed} calls fail; {refused} calls are refused.",
        OUTAGE.1 - OUTAGE.0
    );

    let mut picture = Picture::new(250.0, &label);
    let left = 10.0;
    let right = WIDTH - 10.0;
    let base = 160.0;
    let height = 120.0;
    let x = |second: u64| left + (right - left) * second as f64 / SECONDS as f64;
    let unit = height / CALLS_PER_SECOND as f64;

    picture.text(
        left,
        20.0,
        "start",
        "calls per second: ■ failed, ▒ succeeded, ░ refused by the breaker",
    );
    for (at, second) in (0..).zip(&seconds) {
        let width = x(at + 1) - x(at) - 1.0;
        let mut top = base;
        let parts = [(second.failed, 0.9), (second.succeeded, 0.4), (second.refused, 0.1)];
        for (count, opacity) in parts.into_iter().filter(|part| part.0 > 0) {
            top -= unit * count as f64;
            picture.rectangle((x(at), top), (width, unit * count as f64), opacity);
        }
    }
    picture.rule((left, base), (right, base));

    let states: Vec<_> = seconds.iter().flat_map(|second| &second.states).collect();
    let call_width = (right - left) / states.len() as f64;
    let mut start = left;
    for same in states.chunk_by(|one, next| one == next) {
        let state = *same[0];
        let width = call_width * same.len() as f64;
        let opacity = match state {
            BreakerState::Open => 0.9,
            BreakerState::Closed => 0.15,
            _ => 0.4,
        };
        picture.rectangle((start, base + 12.0), (width, 10.0), opacity);
        let name = state.to_string();
        if width > 7.0 * name.len() as f64 {
            picture.text(start + width / 2.0, base + 40.0, "middle", &name);
        }
        start += width;
    }

    let from = x(OUTAGE.0);
    let to = x(OUTAGE.1);
    picture.rule((from, base + 62.0), (to, base + 62.0));
    for end in [from, to] {
        picture.rule((end, base + 56.0), (end, base + 68.0));
    }
    picture.text(f64::midpoint(from, to), base + 82.0, "middle", "the service fails");
    picture.text(left, base + 82.0, "start", "0 s");
    picture.text(right, base + 82.0, "end", &format!("{SECONDS} s"));

    vec![("states.svg", picture.finish())]
}
