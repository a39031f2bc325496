//! Draws a chart of autocomplete latency by prefix length, from the scoreboard's measurements.

use std::fmt::Write as _;

use serde_json::Value;
use voussoir_benches::svg::Picture;
use voussoir_benches::svg::color::{BLUE, GRAY, GREEN, PURPLE, RED};

use super::File;

/// The implementations to show, each with the color and the dash pattern of its line.
const SHOWN: [(&str, &str, &str); 5] = [
    ("voussoir", BLUE, ""),
    ("weighted_trie", RED, "2 3"),
    ("pruning_radix_trie", GREEN, "8 4"),
    ("sorted Vec", PURPLE, "4 4"),
    ("fst", GRAY, "7 3 2 3"),
];

/// Returns the mean latency in nanoseconds of the implementation `name` for prefixes of this
/// `length`, according to the scoreboard's results in `board`.
fn mean(board: &Value, length: usize, name: &str) -> Option<f64> {
    let case = format!("prefix of {length}, mean");
    let row = board["rows"]
        .as_array()?
        .iter()
        .find(|row| row["area"] == "trie" && row["case"] == case)?;
    if name == "voussoir" { row["ours"].as_f64() } else { row["all"][name].as_f64() }
}

pub(super) fn draw(board: &Value) -> Vec<File> {
    let mut label = String::from(
        "Mean time to find the best ten of 1.9 million words, by the length of the prefix. With \
         three characters:",
    );
    for (name, _, _) in SHOWN {
        let micros = mean(board, 3, name).unwrap_or(f64::NAN) / 1e3;
        let _ = write!(label, " {name} {micros:.1} µs,");
    }
    label.pop();
    label.push('.');

    let mut picture = Picture::new(300.0, &label);
    let x = |length: usize| 70.0 + 48.0 * length as f64;
    // The y axis is logarithmic, from 0.1 µs to 1 s.
    let y = |nanos: f64| 262.0 - (nanos.max(100.0).log10() - 2.0) / 7.0 * 240.0;
    let times = ["0.1 µs", "1 µs", "10 µs", "0.1 ms", "1 ms", "10 ms", "0.1 s", "1 s"];
    for (power, time) in (2..).zip(times) {
        let at = y(10_f64.powi(power));
        picture.rule((56.0, at), (470.0, at));
        picture.text(50.0, at + 4.0, "end", time);
    }
    (0..=8).for_each(|length| picture.text(x(length), 280.0, "middle", &length.to_string()));
    picture.text(262.0, 297.0, "middle", "length of the prefix");

    let mut ends = Vec::new();
    for (name, color, dashes) in SHOWN {
        let points: Vec<_> =
            (0..=8).filter_map(|length| Some((x(length), y(mean(board, length, name)?)))).collect();
        ends.extend(points.last().map(|end| (end.1, name, color)));
        picture.in_color(color, |picture| picture.line(points, dashes));
    }

    // Place the labels from bottom to top, and keep each one clear of the label below it.
    ends.sort_by(|a, b| b.0.total_cmp(&a.0));
    let mut above = f64::INFINITY;
    for (end, name, color) in ends {
        above = end.min(above - 14.0);
        picture.in_color(color, |picture| picture.text(478.0, above + 4.0, "start", name));
    }
    vec![("latency.svg", picture.finish())]
}
