//! Runs the timed cases of every benchmark area in `AREAS` under criterion, with one thread.

use core::time::Duration;
use std::time::Instant;

use criterion::Criterion;
use voussoir_benches::area::AREAS;
use voussoir_benches::harness::case::{Case, Span};
use voussoir_benches::inputs::Inputs;

fn main() {
    let mut criterion = Criterion::default()
        .warm_up_time(Duration::from_millis(300))
        .measurement_time(Duration::from_secs(1))
        .configure_from_args();

    // `cargo test` runs each case only once, to see that it works, so tiny inputs are enough there.
    let is_measuring = std::env::args().any(|argument| argument == "--bench");
    let inputs = if is_measuring { Inputs::FULL } else { Inputs::TINY };

    for area in AREAS {
        for case in (area.cases)(&inputs) {
            let Case::Timed(case) = case else { continue };
            let mut group = criterion.benchmark_group(format!("{}/{}", area.name, case.name));
            for contestant in case.contestants() {
                let mut first = 0;
                group.bench_function(contestant.name(), |bencher| {
                    bencher.iter_custom(|iterations| {
                        let span = Span { first, count: iterations as usize };
                        first += span.count;
                        let start = Instant::now();
                        contestant.run(span);
                        start.elapsed()
                    });
                });
            }
            group.finish();
        }
    }
    criterion.final_summary();
}
