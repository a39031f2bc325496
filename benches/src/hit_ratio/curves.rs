//! Plots the hit ratio against the cache size, with one panel for each trace.

use core::fmt::Write as _;

use crate::svg::color::{BLUE, GRAY, GREEN, PURPLE, RED, YELLOW};
use crate::svg::{Picture, WIDTH};

const PANEL: (f64, f64) = (310.0, 260.0);
const PLOT: (f64, f64) = (265.0, 210.0);

/// The color and the dash pattern of each cache's line, in the order of `names`. The lists have
/// different lengths, so that further caches get new combinations.
const COLORS: [&str; 6] = [BLUE, RED, GREEN, PURPLE, YELLOW, GRAY];
const DASHES: [&str; 7] = ["", "7 3", "3 2", "", "7 3 2 3", "2 4", "12 4"];

/// The hit ratios of all caches in percent, for each capacity.
type Rows = Vec<(u64, Vec<f64>)>;

/// Draws a panel for each trace. `names` are the names of the caches.
pub fn draw(names: &[&str], traces: &[(String, Rows)]) -> String {
    let mut label = String::from("Hit ratio over the size of the cache.");
    for (trace, rows) in traces {
        let Some((capacity, ratios)) = rows.last() else { continue };
        let _ = write!(label, " {trace} with {capacity} entries:");
        for (name, ratio) in names.iter().zip(ratios) {
            let _ = write!(label, " {name} {ratio:.0}%");
        }
        label.push('.');
    }

    let legend = names.len().div_ceil(4) as f64 * 20.0 + 10.0;
    let height = traces.len().div_ceil(2) as f64 * (PANEL.1 + 10.0) + legend;
    let mut picture = Picture::new(height, &label);
    for (place, name) in names.iter().enumerate() {
        let x = (place % 4) as f64 * 160.0;
        let y = (place / 4) as f64 * 20.0 + 14.0;
        line(&mut picture, place, [(x, y - 4.0), (x + 34.0, y - 4.0)]);
        picture.text(x + 40.0, y, "start", name);
    }

    for (place, (trace, rows)) in traces.iter().enumerate() {
        let left = (place % 2) as f64 * (WIDTH - PANEL.0) + 36.0;
        let top = (place / 2) as f64 * (PANEL.1 + 10.0) + legend + 20.0;
        panel(&mut picture, (left, top), trace, rows);
    }
    picture.finish()
}

/// Draws the curves of one trace. Sizes are on a logarithmic scale.
fn panel(picture: &mut Picture, (left, top): (f64, f64), trace: &str, rows: &Rows) {
    let (Some(first), Some(last)) = (rows.first(), rows.last()) else { return };
    let highest = rows.iter().flat_map(|(_, ratios)| ratios).copied().fold(1.0, f64::max);
    let ceiling = (highest / 10.0).ceil() * 10.0;
    let lowest = rows.iter().flat_map(|(_, ratios)| ratios).copied().fold(ceiling - 1.0, f64::min);
    let floor = (lowest / 10.0).floor() * 10.0;
    let range = (last.0 as f64 / first.0 as f64).ln().max(f64::MIN_POSITIVE);
    let x = |capacity: u64| left + (capacity as f64 / first.0 as f64).ln() / range * PLOT.0;
    let y = |percent: f64| top + PLOT.1 * (ceiling - percent) / (ceiling - floor);

    picture.text(left, top - 8.0, "start", trace);
    for percent in [floor, floor.midpoint(ceiling), ceiling] {
        picture.rule((left, y(percent)), (left + PLOT.0, y(percent)));
        picture.text(left - 6.0, y(percent) + 4.0, "end", &format!("{percent:.0}%"));
    }
    for (capacity, anchor) in [(first.0, "start"), (last.0, "end")] {
        picture.text(x(capacity), top + PLOT.1 + 18.0, anchor, &format!("{capacity} entries"));
    }

    for column in 0..first.1.len() {
        let points = rows.iter().map(|(capacity, ratios)| (x(*capacity), y(ratios[column])));
        line(picture, column, points);
    }
}

/// Draws a line in the style of the cache with this index.
fn line(picture: &mut Picture, cache: usize, points: impl IntoIterator<Item = (f64, f64)>) {
    let dashes = DASHES[cache % DASHES.len()];
    picture.in_color(COLORS[cache % COLORS.len()], |picture| picture.line(points, dashes));
}
