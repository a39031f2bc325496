//! Draws the results in the comparison tables as a bar chart on a logarithmic scale. Each bar shows
//! voussoir's cost, such as time or memory, divided by that of the best competitor.

use std::fmt::Write as _;

use voussoir_benches::svg::Picture;

use crate::page::Table;

const LINE_HEIGHT: f64 = 15.0;
const TOP: f64 = 40.0;
const END_OF_LABELS: f64 = 364.0;
/// The x position that stands for a ratio of 1. Each doubling of the ratio adds `OCTAVE` to it.
const CENTER: f64 = 494.0;
const OCTAVE: f64 = 31.0;
/// The length at which bars are cut off, in doublings. Three doublings are a ratio of 8 or 1/8.
const MAX_OCTAVES: f64 = 3.0;

pub(crate) fn draw(tables: &[Table<'_>]) -> String {
    let all: Vec<_> = tables.iter().flat_map(ratios).map(|(_, ratio)| ratio).collect();
    let wins = all.iter().filter(|ratio| **ratio < 1.0).count();
    let label = format!(
        "The time or memory of voussoir divided by that of the best other crate. It is below 1 in \
         {wins} of {} rows.",
        all.len()
    );

    let bottom = TOP + (all.len() + 2 * tables.len()) as f64 * LINE_HEIGHT;
    let mut picture = Picture::new(bottom + LINE_HEIGHT, &label);
    picture.text(CENTER - 8.0, 14.0, "end", "voussoir needs less");
    picture.text(CENTER + 8.0, 14.0, "start", "voussoir needs more");
    for (ratio, name) in [(0.25, "¼"), (0.5, "½"), (1.0, "1"), (2.0, "2"), (4.0, "4")] {
        picture.text(position(ratio), TOP - 6.0, "middle", name);
        picture.rule((position(ratio), TOP), (position(ratio), bottom));
    }

    let mut y = TOP;
    for table in tables {
        y += LINE_HEIGHT;
        picture
            .raw(&format!("<text x=\"4\" y=\"{y}\" font-weight=\"bold\">{}</text>", table.title));
        picture.raw("<g font-size=\"11\">");
        for (label, ratio) in ratios(table) {
            y += LINE_HEIGHT;
            bar(&mut picture, y, label, ratio);
        }
        picture.raw("</g>");
        y += LINE_HEIGHT;
    }
    picture.finish()
}

/// Returns a URL that contains the chart.
pub(crate) fn data_url(chart: &str) -> String {
    let mut url = String::from("data:image/svg+xml,");
    for byte in chart.bytes() {
        if byte.is_ascii_alphanumeric() || b"-./:=,".contains(&byte) {
            url.push(byte.into());
        } else {
            let _ = write!(url, "%{byte:02X}");
        }
    }
    url
}

fn ratios<'a>(table: &'a Table<'_>) -> impl Iterator<Item = (&'a str, f64)> {
    table.lines.iter().filter_map(|line| Some((&*line.label, line.row.cost_ratio()?)))
}

fn bar(picture: &mut Picture, y: f64, label: &str, ratio: f64) {
    let end = position(ratio);
    let is_win = ratio < 1.0;
    picture.text(END_OF_LABELS, y, "end", &label.replace('`', ""));

    let opacity = if is_win { 0.8 } else { 0.4 };
    picture.rectangle((CENTER.min(end), y - 9.0), ((end - CENTER).abs(), 10.0), opacity);

    let (x, anchor) = if is_win { (end - 4.0, "end") } else { (end + 4.0, "start") };
    picture.text(x, y, anchor, &format!("{ratio:.2}"));
}

fn position(ratio: f64) -> f64 {
    CENTER + ratio.log2().clamp(-MAX_OCTAVES, MAX_OCTAVES) * OCTAVE
}
