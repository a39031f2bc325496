//! Draws the layouts of ids, and what each `ClockStrategy` does when ids run out or the clock is
//! set back.

use std::fmt::Write as _;
use std::time::Duration;

use voussoir::idgen::{ClockStrategy, Layout, Snowflake};
use voussoir::time::{ManualClock, Nanos};
use voussoir_benches::svg::{Picture, WIDTH};

use super::File;

pub(super) fn draw() -> Vec<File> {
    vec![("layouts.svg", layouts()), ("strategies.svg", strategies())]
}

fn layouts() -> String {
    let layouts = [
        ("Twitter", Layout::TWITTER),
        ("Discord", Layout::DISCORD),
        ("Instagram", Layout::INSTAGRAM),
    ]
    .map(|(name, layout)| {
        let fields = [
            ("time", layout.timestamp_bits()),
            ("worker", layout.worker_bits()),
            ("sequence", layout.sequence_bits()),
        ];
        (name, fields)
    });

    let mut label =
        String::from("The 63 bits of an id in three layouts, from the highest to the lowest.");
    for (name, [(one, a), (two, b), (three, c)]) in layouts {
        let _ = write!(
            label,
            " {name}: {a} bits for the {one}, {b} for the {two}, {c} for the {three}."
        );
    }

    let mut picture = Picture::new(150.0, &label);
    let left = 90.0;
    let bit = (WIDTH - left - 2.0) / 63.0;
    picture.text(left, 18.0, "start", "bit 62");
    picture.text(WIDTH - 2.0, 18.0, "end", "bit 0");

    for (line, (name, fields)) in layouts.into_iter().enumerate() {
        let top = 28.0 + 40.0 * line as f64;
        picture.text(0.0, top + 18.0, "start", name);
        let mut x = left;
        for ((name, bits), opacity) in fields.into_iter().zip([0.3, 0.08, 0.16]) {
            let width = bit * f64::from(bits);
            picture.rectangle((x + 1.0, top), (width - 2.0, 26.0), opacity);
            let text = match name {
                "time" => format!("time: {bits} bits, 1 ms each"),
                // Abbreviate the label, because the whole word does not fit in a narrow field.
                "sequence" if bits < 12 => format!("seq. {bits}"),
                _ => format!("{name} {bits}"),
            };
            picture.text(x + width / 2.0, top + 18.0, "middle", &text);
            x += width;
        }
    }
    picture.finish()
}

/// The length of the simulation in milliseconds.
const LENGTH: u64 = 48;
/// The start and the end of the burst in which callers want more ids than are available, in
/// milliseconds.
const BURST: (u64, u64) = (8, 16);
/// When the clock is set back, and by how many milliseconds.
const SET_BACK: (u64, u64) = (30, 10);
const ORIGIN: u64 = 1_000_000;

/// Returns the time that the wall clock shows `nanos` nanoseconds into the simulation.
fn clock(nanos: u64) -> u64 {
    let back = if nanos >= SET_BACK.0 * 1_000_000 { SET_BACK.1 * 1_000_000 } else { 0 };
    ORIGIN * 1_000_000 + nanos - back
}

/// The results of one caller that requests ids repeatedly.
#[derive(Default)]
struct Run {
    /// For each id, the time at which it was made, and the timestamp inside the id.
    made: Vec<(f64, f64)>,
    rejected: Vec<f64>,
}

fn simulate(strategy: ClockStrategy) -> Run {
    // Two sequence bits allow only 4 ids per millisecond.
    let layout = Layout::new(41, 1, 2).expect("at most 63 bits");
    let manual = ManualClock::new();
    let builder = Snowflake::builder(layout).worker(1).clock(&manual);
    // Replace `Wait` with `Reject`, because the loop below does the waiting itself, in simulated
    // time.
    let at_once =
        if let ClockStrategy::Wait { .. } = strategy { ClockStrategy::Reject } else { strategy };
    let ids = builder.when_exhausted(at_once).when_clock_behind(at_once).build();
    let ids = ids.expect("valid options");

    let millis = |nanos: u64| nanos as f64 / 1e6;
    let mut run = Run::default();
    let mut at = 0;
    while at < LENGTH * 1_000_000 {
        manual.set(Nanos::from_nanos(clock(at)));
        match ids.next() {
            Ok(id) => {
                let time = layout.time(id).as_nanos() - ORIGIN * 1_000_000;
                let sequence = layout.parts(id).sequence as f64;
                run.made.push((millis(at), millis(time) + sequence / 4.0));
            }
            Err(error) => match (strategy, error.retry_after()) {
                // Advance the simulated time by `retry_after`, which is how long `Snowflake::next`
                // would wait with the `Wait` strategy.
                (ClockStrategy::Wait { at_most }, Some(wait)) if wait <= at_most => {
                    at += wait.as_nanos() as u64;
                    continue;
                }
                _ => run.rejected.push(millis(at)),
            },
        }

        let in_burst = (BURST.0..BURST.1).contains(&(at / 1_000_000));
        at += if in_burst { 125_000 } else { 1_000_000 };
    }
    run
}

fn strategies() -> String {
    let at_most = Duration::from_millis(20);
    let runs = [
        ("Reject", ClockStrategy::Reject),
        ("Wait", ClockStrategy::Wait { at_most }),
        ("Borrow", ClockStrategy::Borrow { at_most }),
    ]
    .map(|(name, strategy)| (name, simulate(strategy)));

    let mut label = format!(
        "The time in each id and the time when it was made, for three strategies with a limit of \
         20 ms. From {} to {} ms, callers want twice as many ids as there are; at {} ms, the \
         clock is set back by {} ms.",
        BURST.0, BURST.1, SET_BACK.0, SET_BACK.1,
    );
    for (name, run) in &runs {
        let _ = write!(label, " {name}: {} ids, {} rejected.", run.made.len(), run.rejected.len());
    }
    label.push_str(" Ids always increase.");

    let mut picture = Picture::new(270.0, &label);
    let gap = 16.0;
    let top = 40.0;
    let height = 170.0;
    let width = (WIDTH - 2.0 * gap) / 3.0;
    picture.text(0.0, 16.0, "start", "● time in the id, ─ time on the clock, × rejected");
    for (panel, (name, run)) in runs.iter().enumerate() {
        let left = panel as f64 * (width + gap);
        let x = |millis: f64| left + width * millis / LENGTH as f64;
        // Scale the y axis to the latest time that the clock shows, which it reaches at the end.
        let y = |millis: f64| top + height * (1.0 - millis / (LENGTH - SET_BACK.1) as f64);
        picture.rule((left, top + height), (left + width, top + height));
        picture.rule((left, top), (left, top + height));

        let back = SET_BACK.0 * 1_000_000;
        let clock = [0, back - 1, back, LENGTH * 1_000_000]
            .map(|at| (x(at as f64 / 1e6), y((clock(at) - ORIGIN * 1_000_000) as f64 / 1e6)));
        for ends in clock.windows(2) {
            picture.rule(ends[0], ends[1]);
        }

        let dot = |(at, time): &(f64, f64)| format!("M{:.1} {:.1}h0", x(*at), y(*time));
        let dots: String = run.made.iter().map(dot).collect();
        picture.raw(&format!(
            "<path d=\"{dots}\" stroke=\"currentColor\" stroke-width=\"2.6\" \
             stroke-linecap=\"round\"/>"
        ));
        for at in &run.rejected {
            let x = x(*at);
            let y = top + height + 10.0;
            picture.line([(x - 2.0, y - 2.0), (x + 2.0, y + 2.0)], "");
            picture.line([(x - 2.0, y + 2.0), (x + 2.0, y - 2.0)], "");
        }

        let text = format!("{name}: {} ids, {} rejected", run.made.len(), run.rejected.len());
        picture.text(left + width / 2.0, top + height + 34.0, "middle", &text);
        let bottom = top + height + 52.0;
        picture.text(x((BURST.0 + BURST.1) as f64 / 2.0), bottom, "middle", "burst");
        picture.text(x(SET_BACK.0 as f64), bottom, "middle", "set back");
    }
    picture.finish()
}
