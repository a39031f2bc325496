//! Draws pictures that compare how the rate limiting algorithms treat the same requests.

use std::fmt::Write as _;
use std::time::Duration;

use voussoir::ratelimit::{Limit, ManualClock, RateLimiter};
use voussoir::time::Nanos;
use voussoir_benches::svg::{Picture, WIDTH};
use voussoir_core::internal::Random;

use super::File;

pub(super) fn draw() -> Vec<File> {
    vec![("five.svg", five()), ("error.svg", error())]
}

/// The times of allowed and of denied requests.
#[derive(Default)]
struct Answers {
    allowed: Vec<Nanos>,
    denied: Vec<Nanos>,
}

fn check(limit: &str, requests: &[Nanos]) -> Answers {
    let limit: Limit = limit.parse().expect("the limit is valid");
    let clock = ManualClock::new();
    let limiter = RateLimiter::builder(limit).clock(&clock).build().expect("the limit is valid");

    let mut answers = Answers::default();
    for &now in requests {
        clock.set(now);
        let decision = limiter.check("all");
        if decision.is_allowed() {
            answers.allowed.push(now.saturating_add(decision.delay()));
        } else {
            answers.denied.push(now);
        }
    }
    answers
}

/// Returns the greatest number of requests in any interval of length `period`.
fn busiest(times: &[Nanos], period: Duration) -> usize {
    let mut first = 0;
    let mut most = 0;
    for (last, &time) in times.iter().enumerate() {
        while times[first].saturating_add(period) <= time {
            first += 1;
        }
        most = most.max(last + 1 - first);
    }
    most
}

/// Draws the requests that each algorithm allows and denies.
fn five() -> String {
    const ROW: f64 = 50.0;
    const LEFT: f64 = 170.0;
    const STEP: u64 = 50;
    const SECOND: Duration = Duration::from_secs(1);

    let mut requests: Vec<u64> = (0..16).map(|quarter| quarter * 250 + 3).collect();
    // Add one burst just before the 1 s mark, one just after it, and one at 2.5 s.
    for (at, count) in [(910, 12), (1_060, 12), (2_500, 15)] {
        requests.extend((0..count).map(|request| at + request));
    }
    requests.sort_unstable();
    let requests: Vec<Nanos> = requests.into_iter().map(Nanos::from_millis).collect();

    let mut label = format!("What limits of 10 per second allow of {} requests.", requests.len());
    let mut rows = vec![("requests", Answers { allowed: requests.clone(), ..Answers::default() })];
    for (limit, name) in [
        ("10/s", "token bucket"),
        ("leaky 10/s queue 10", "leaky queue"),
        ("fixed 10/s", "fixed window"),
        ("sliding 10/s", "sliding counter"),
        ("log 10/s", "sliding log"),
    ] {
        let answers = check(limit, &requests);
        let allowed = answers.allowed.len();
        let most = busiest(&answers.allowed, SECOND);
        let _ = write!(label, " {name}: {allowed}, at most {most} in any second.");
        rows.push((name, answers));
    }

    let height = 60.0 + ROW * rows.len() as f64;
    let mut picture = Picture::new(height, &label);
    picture.text(0.0, 16.0, "start", "10 requests per second: solid is allowed, faint is denied");
    picture.text(WIDTH, 16.0, "end", "most in any second");
    let x = |millis: u64| LEFT + millis as f64 / 10.0;
    for second in 0..=4 {
        picture.rule((x(second * 1_000), 30.0), (x(second * 1_000), height - 24.0));
        picture.text(x(second * 1_000), height - 8.0, "middle", &format!("{second} s"));
    }

    for (row, (name, answers)) in rows.iter().enumerate() {
        let floor = 30.0 + ROW * (row as f64 + 1.0) - 6.0;
        picture.text(0.0, floor - 4.0, "start", name);
        picture.text(WIDTH, floor - 4.0, "end", &busiest(&answers.allowed, SECOND).to_string());
        picture.rule((LEFT, floor), (LEFT + 400.0, floor));
        for step in 0..4_000 / STEP {
            let mut top = floor;
            for (times, opacity) in [(&answers.allowed, 0.85), (&answers.denied, 0.25)] {
                let here = |time: &&Nanos| time.as_nanos() / 1_000_000 / STEP == step;
                let height = times.iter().filter(here).count() as f64 * 2.4;
                top -= height;
                if height > 0.0 {
                    picture.rectangle((x(step * STEP), top), (4.2, height), opacity);
                }
            }
        }
    }
    picture.finish()
}

/// Returns requests at random times. `load` is their rate as a multiple of the limit of 100 per
/// minute.
fn poisson(load: f64) -> Vec<Nanos> {
    let mut random = Random::seeded(7);
    let mut seconds = 0.0;
    let mut next = || {
        seconds -= 0.6 / load * (1.0 - random.fraction()).ln();
        Nanos::from_duration(Duration::from_secs_f64(seconds))
    };
    (0..20_000).map(|_| next()).collect()
}

/// Draws how far the fixed window, the sliding counter, and the sliding log exceed their limit.
fn error() -> String {
    const LOADS: [f64; 11] = [0.5, 0.6, 0.7, 0.8, 0.9, 1.0, 1.2, 1.5, 2.0, 2.5, 3.0];

    let mut label = String::from(
        "Requests in the busiest minute, in percent of the limit, for 20,000 random requests.",
    );
    let mut lines = Vec::new();
    for (limit, name, dashes) in [
        ("fixed 100/min", "fixed window", "2 3"),
        ("sliding 100/min", "sliding counter", ""),
        ("log 100/min", "sliding log", "1 4"),
    ] {
        let mut points = Vec::new();
        let _ = write!(label, " {name}:");
        for load in LOADS {
            let most = busiest(&check(limit, &poisson(load)).allowed, Duration::from_secs(60));
            if [0.5, 1.0, 3.0].contains(&load) {
                let _ = write!(label, " {most} at a load of {load},");
            }
            points.push((load, most as f64));
        }
        label.pop();
        label.push('.');
        lines.push((name, dashes, points));
    }

    let x = |load: f64| 50.0 + (load - 0.5) / 2.5 * 430.0;
    let y = |most: f64| 270.0 - (most - 60.0) * 2.0;
    let mut picture = Picture::new(320.0, &label);
    picture.text(0.0, 16.0, "start", "requests in the busiest minute, in % of the limit");
    for most in [60.0, 80.0, 100.0, 120.0, 140.0, 160.0] {
        picture.rule((50.0, y(most)), (480.0, y(most)));
        picture.text(42.0, y(most) + 4.0, "end", &format!("{most}"));
    }
    for load in [0.5, 1.0, 1.5, 2.0, 2.5, 3.0] {
        picture.text(x(load), 288.0, "middle", &format!("{load}"));
    }
    picture.text(265.0, 310.0, "middle", "offered requests, as a multiple of the limit");

    let mut lowest = f64::NEG_INFINITY;
    for (name, dashes, points) in lines {
        let end = points.last().map_or(0.0, |point| y(point.1));
        // Several lines can end at the same height, so push each label down far enough to avoid an
        // overlap.
        lowest = (lowest + 16.0).max(end + 4.0);
        picture.text(488.0, lowest, "start", name);
        picture.line(points.into_iter().map(|(load, most)| (x(load), y(most))), dashes);
    }
    picture.finish()
}
