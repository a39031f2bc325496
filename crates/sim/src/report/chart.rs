//! A report or a comparison as an SVG chart.

use std::fmt::{self, Write as _};
use std::time::Duration;

use crate::model::run::{Run, Totals};
use crate::scenario::Scenario;
use crate::time::Period;

const WIDTH: f64 = 800.0;
const MARGIN: f64 = 20.0;
const PLOT_LEFT: f64 = 64.0;
const PLOT_WIDTH: f64 = WIDTH - PLOT_LEFT - MARGIN;
const PLOT_HEIGHT: f64 = 130.0;
/// The height of a plot, including its heading and the labels of its time axis.
const PANEL_HEIGHT: f64 = PLOT_HEIGHT + 60.0;
const LINE_HEIGHT: f64 = 18.0;
const LINE_LENGTH: usize = 110;
const POINTS: usize = 80;
/// The height of the overview's bars, including the text above and below them.
const OVERVIEW_HEIGHT: f64 = 7.0 * LINE_HEIGHT;
const LONGEST_BAR: f64 = 100.0;

const CLASSES: [&str; 2] = ["client", "baseline"];

/// The chart's CSS. The baseline is dashed, for readers who cannot tell the colors apart.
const STYLE: &str = "\
svg{font:13px system-ui,sans-serif}\
.page{fill:#fff}text{fill:#1f2328}.heading{font-weight:600}.grid{stroke:#d1d9e0}\
.fault{fill:#cf222e;opacity:.13}.neighbor{fill:#bf8700;opacity:.15}\
.client,.baseline{fill:none;stroke-width:2;stroke-linejoin:round}\
.client{stroke:#0969da}.baseline{stroke:#59636e;stroke-dasharray:5 4}\
@media(prefers-color-scheme:dark){\
.page{fill:#0d1117}text{fill:#e6edf3}.grid{stroke:#3d444d}\
.fault{fill:#f85149;opacity:.22}.neighbor{fill:#d29922;opacity:.22}\
.client{stroke:#58a6ff}.baseline{stroke:#b1bac4}}";

pub(crate) struct Chart<'a> {
    pub(crate) title: &'static str,
    pub(crate) description: String,
    pub(crate) overview: Option<Overview>,
    pub(crate) scenario: &'a Scenario,
    /// The run of interest and its reference, with their names.
    pub(crate) runs: [(&'static str, &'a Run); 2],
    pub(crate) findings: Vec<String>,
}

/// The totals of many scenarios. They are drawn as bars, above the plots of the scenario in which
/// the two clients differ most.
pub(crate) struct Overview {
    pub(crate) scenarios: u64,
    /// The totals of the two clients, in the same order as `Chart::runs`.
    pub(crate) totals: [Totals; 2],
}

struct Panel {
    heading: &'static str,
    unit: &'static str,
    value: fn(Totals) -> f64,
}

const PANELS: [Panel; 2] = [
    Panel { heading: "Failed calls", unit: "%", value: |totals| 100.0 * totals.failure_rate() },
    Panel { heading: "Attempts per call", unit: "", value: Totals::attempts_per_call },
];

const LATENCY: Panel =
    Panel { heading: "p99 latency", unit: " s", value: |totals| totals.p99_latency.as_secs_f64() };

impl fmt::Display for Chart<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scenario = format!("{:#}", self.scenario);
        let captions: Vec<_> = scenario
            .lines()
            .chain(self.findings.iter().map(String::as_str))
            .flat_map(wrap)
            .collect();

        let legend_top = if self.overview.is_some() { MARGIN + OVERVIEW_HEIGHT } else { MARGIN };
        let panels_top = legend_top + 2.0 * LINE_HEIGHT;
        let captions_top = panels_top + PANELS.len() as f64 * PANEL_HEIGHT + LINE_HEIGHT / 2.0;
        let height = captions_top + captions.len() as f64 * LINE_HEIGHT;

        writeln!(
            f,
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" role="img">"#
        )?;
        writeln!(f, "<title>{}</title>", self.title)?;
        writeln!(f, "<desc>{}</desc>", escape(&self.description))?;
        writeln!(f, "<style>{STYLE}</style>")?;
        writeln!(f, r#"<rect class="page" width="{WIDTH}" height="{height}"/>"#)?;

        if let Some(overview) = &self.overview {
            self.write_overview(f, overview)?;
        }
        self.write_legend(f, legend_top)?;
        for (index, panel) in PANELS.iter().enumerate() {
            self.write_panel(f, panel, panels_top + index as f64 * PANEL_HEIGHT)?;
        }

        for (index, caption) in captions.iter().enumerate() {
            text(f, MARGIN, captions_top + index as f64 * LINE_HEIGHT, "start", caption)?;
        }
        writeln!(f, "</svg>")
    }
}

impl Chart<'_> {
    fn write_overview(&self, f: &mut fmt::Formatter<'_>, overview: &Overview) -> fmt::Result {
        let line = |number: usize| MARGIN + number as f64 * LINE_HEIGHT;
        heading(f, line(0), &format!("All {} scenarios", overview.scenarios))?;

        for (column, panel) in PANELS.iter().chain([&LATENCY]).enumerate() {
            let left = MARGIN + column as f64 * (WIDTH - 2.0 * MARGIN) / 3.0;
            let values = overview.totals.map(panel.value);
            let highest = values.into_iter().fold(f64::MIN_POSITIVE, f64::max);
            text(f, left, line(1) + 4.0, "start", panel.heading)?;

            for (row, value) in values.into_iter().enumerate() {
                let x = left + 70.0;
                let y = line(2 + row) + 4.0;
                let length = LONGEST_BAR * value / highest;
                text(f, left, y + 4.0, "start", self.runs[row].0)?;
                writeln!(
                    f,
                    r#"<path class="{}" style="stroke-width:12;stroke-dasharray:none" d="M{x:.1} {y}h{length:.1}"/>"#,
                    CLASSES[row]
                )?;
                text(f, x + length + 6.0, y + 4.0, "start", &format!("{value:.2}{}", panel.unit))?;
            }
        }

        heading(f, line(6), "The scenario with the largest difference in failed calls")
    }

    fn write_legend(&self, f: &mut fmt::Formatter<'_>, y: f64) -> fmt::Result {
        let mut x = MARGIN;

        for (class, (name, run)) in CLASSES.into_iter().zip(self.runs) {
            writeln!(f, r#"<path class="{class}" d="M{x} {y}h24"/>"#)?;
            let label = format!("{name}: {:.1}% failed", 100.0 * run.totals().failure_rate());
            text(f, x + 30.0, y + 4.0, "start", &label)?;
            x += 210.0;
        }

        let shades = [
            ("fault", "fault", !self.scenario.faults.is_empty()),
            ("neighbor", "noisy neighbor", self.scenario.neighbor.is_some()),
        ];
        for (class, label, _) in shades.into_iter().filter(|&(_, _, is_shown)| is_shown) {
            let top = y - 7.0;
            writeln!(f, r#"<rect class="{class}" x="{x}" y="{top}" width="24" height="14"/>"#)?;
            text(f, x + 30.0, y + 4.0, "start", label)?;
            x += 100.0;
        }

        Ok(())
    }

    fn write_panel(&self, f: &mut fmt::Formatter<'_>, panel: &Panel, y: f64) -> fmt::Result {
        // Draw the reference run (index 1) first, so that the tested client's line lies on top.
        let lines = [1, 0].map(|index| (CLASSES[index], self.points(self.runs[index].1, panel)));
        let values = lines.iter().flat_map(|(_, points)| points).map(|&(_, value)| value);
        let highest = round_number(values.fold(1.0, f64::max));

        let top = y + 12.0;
        let y_of = |value: f64| top + PLOT_HEIGHT * (1.0 - value / highest);
        heading(f, y - 2.0, panel.heading)?;
        self.write_trouble(f, top)?;
        self.write_time_axis(f, top + PLOT_HEIGHT)?;

        for value in [0.0, highest / 2.0, highest] {
            writeln!(f, r#"<path class="grid" d="M{PLOT_LEFT} {}h{PLOT_WIDTH}"/>"#, y_of(value))?;
            text(f, PLOT_LEFT - 8.0, y_of(value) + 4.0, "end", &format!("{value}{}", panel.unit))?;
        }

        for (class, points) in lines {
            let mut list = String::new();
            for (x, value) in points {
                write!(list, "{x:.1},{:.1} ", y_of(value))?;
            }
            writeln!(f, r#"<polyline class="{class}" points="{}"/>"#, list.trim_end())?;
        }

        Ok(())
    }

    fn write_trouble(&self, f: &mut fmt::Formatter<'_>, top: f64) -> fmt::Result {
        let scenario = self.scenario;
        let neighbor = scenario.neighbor.map(|neighbor| ("neighbor", neighbor.time));
        let faults = scenario.faults.iter().map(|fault| ("fault", fault.time));

        for (class, Period { start, end }) in neighbor.into_iter().chain(faults) {
            let x = self.x_of(start);
            // A `Reset` fault may last zero seconds, so a minimum width keeps it visible.
            let width = (self.x_of(end) - x).max(2.0);
            writeln!(
                f,
                r#"<rect class="{class}" x="{x:.1}" y="{top}" width="{width:.1}" height="{PLOT_HEIGHT}"/>"#
            )?;
        }
        Ok(())
    }

    fn write_time_axis(&self, f: &mut fmt::Formatter<'_>, bottom: f64) -> fmt::Result {
        let end = self.scenario.end();
        let step = Duration::from_secs_f64(round_number(end.as_secs_f64() / 10.0));

        for at in (0..).map(|number| number * step).take_while(|&at| at <= end) {
            text(f, self.x_of(at), bottom + LINE_HEIGHT, "middle", &format!("{} s", at.as_secs()))?;
        }
        Ok(())
    }

    fn points(&self, run: &Run, panel: &Panel) -> Vec<(f64, f64)> {
        let parts = run.timeline(self.scenario.end(), POINTS).into_iter().enumerate();
        let x_of = |index: usize| PLOT_LEFT + PLOT_WIDTH * (index as f64 + 0.5) / POINTS as f64;
        parts
            .filter(|(_, totals)| totals.calls > 0)
            .map(|(index, totals)| (x_of(index), (panel.value)(totals)))
            .collect()
    }

    fn x_of(&self, at: Duration) -> f64 {
        PLOT_LEFT + PLOT_WIDTH * at.div_duration_f64(self.scenario.end())
    }
}

fn heading(f: &mut fmt::Formatter<'_>, y: f64, text: &str) -> fmt::Result {
    writeln!(f, r#"<text class="heading" x="{MARGIN}" y="{y}">{text}</text>"#)
}

fn text(f: &mut fmt::Formatter<'_>, x: f64, y: f64, anchor: &str, text: &str) -> fmt::Result {
    writeln!(f, r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{}</text>"#, escape(text))
}

/// Returns the first of 1, 2, 5, 10, 20, 50, and so on that is at least `value`.
fn round_number(value: f64) -> f64 {
    let numbers = (0..10).flat_map(|exponent| [1.0, 2.0, 5.0].map(|it| it * 10_f64.powi(exponent)));
    numbers.into_iter().find(|&number| number >= value).unwrap_or(value)
}

/// Breaks a line between words, which SVG does not do by itself.
fn wrap(line: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in line.split(' ') {
        match lines.last_mut() {
            Some(last) if last.len() + word.len() < LINE_LENGTH => last.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
