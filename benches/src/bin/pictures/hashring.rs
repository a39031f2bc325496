//! Shows how evenly the consistent hashing algorithms spread keys, and how many keys move when a
//! node joins.

use std::fmt::Write as _;

use voussoir::hashring::{Jump, Maglev, Node, Rendezvous, Ring, RingLayout};
use voussoir_benches::ring_load;
use voussoir_benches::svg::{Picture, WIDTH};
use voussoir_core::internal::Random;

use super::File;

pub(super) fn draw() -> Vec<File> {
    vec![("balance.svg", balance()), ("movement.svg", movement())]
}

/// Returns node names that include a port, because the ketama and nginx layouts expect addresses.
fn servers(nodes: u32) -> impl Iterator<Item = String> {
    (0..nodes).map(|node| format!("node-{node:04}:80"))
}

/// The number of rings that are averaged for each point in the chart. Each ring has different node
/// names.
const RINGS: u64 = 100;

const VNODES: [u32; 9] = [10, 25, 50, 100, 160, 250, 400, 640, 1000];

/// Returns the mean and the 99th percentile of the busiest node's load, over `RINGS` rings.
fn max_load(nodes: u32, vnodes: u32) -> (f64, f64) {
    let load = |seed| {
        let names = (0..nodes).map(|node| format!("node-{seed}-{node}"));
        ring_load::peak(
            &Ring::builder().vnodes(vnodes).nodes(names).build().expect("valid options"),
        )
    };
    let mut loads: Vec<f64> = (0..RINGS).map(load).collect();
    loads.sort_by(f64::total_cmp);
    (loads.iter().sum::<f64>() / RINGS as f64, loads[RINGS as usize * 99 / 100 - 1])
}

/// Plots the load of the busiest node against the number of virtual nodes.
fn balance() -> String {
    const TOP: f64 = 2.0;
    let x = |vnodes: u32| 60.0 + (f64::from(vnodes) / 10.0).log10() / 2.0 * 550.0;
    let y = |load: f64| 270.0 - (load.min(TOP) - 1.0) / (TOP - 1.0) * 230.0;

    let mut label =
        String::from("Load of the busiest node by number of virtual nodes; 1 is ideal.");
    let mut lines = Vec::new();
    let mut dots = String::new();
    for nodes in [10, 100, 1000] {
        let mut points = Vec::new();
        let _ = write!(label, " With {nodes} nodes:");
        for vnodes in VNODES {
            let (mean, worst) = max_load(nodes, vnodes);
            if mean <= TOP {
                points.push((x(vnodes), y(mean)));
            }
            if [160, Ring::DEFAULT_VNODES, 1000].contains(&vnodes) {
                let _ = write!(label, " {mean:.2} with {vnodes},");
            }
            if nodes == 1000 && worst <= TOP {
                let _ = write!(dots, "M{:.1} {:.1}h0", x(vnodes), y(worst));
            }
            // Label each line at 50 virtual nodes, where the lines are far enough apart.
            if vnodes == 50 {
                lines.push((nodes, (x(vnodes) + 4.0, y(mean) - 4.0), Vec::new()));
            }
        }
        if let Some(line) = lines.last_mut() {
            line.2 = points;
        }
        label.pop();
        label.push('.');
    }

    let mut picture = Picture::new(320.0, &label);
    for step in 0..=5 {
        let load = 1.0 + 0.2 * f64::from(step);
        picture.rule((60.0, y(load)), (610.0, y(load)));
        picture.text(52.0, y(load) + 4.0, "end", &format!("{load:.1}"));
    }
    for vnodes in [10, 50, 160, 400, 1000] {
        picture.text(x(vnodes), 288.0, "middle", &vnodes.to_string());
    }
    let default = x(Ring::DEFAULT_VNODES);
    picture.rule((default, 40.0), (default, 270.0));
    picture.text(default, 34.0, "middle", "default");

    for (nodes, (x, y), points) in lines {
        picture.text(x, y, "start", &nodes.to_string());
        picture.line(points, "");
    }
    picture.raw(&format!(
        "<path d=\"{dots}\" stroke=\"currentColor\" stroke-width=\"6\" stroke-linecap=\"round\"/>"
    ));

    picture.text(0.0, 18.0, "start", "load of the busiest of 10, 100, and 1000 nodes");
    picture.text(WIDTH, 18.0, "end", "dots: 99th percentile with 1000 nodes");
    picture.text(335.0, 308.0, "middle", "virtual nodes");
    picture.finish()
}

const KEYS: u32 = 1_000_000;

/// Returns two fractions for when an eleventh node joins: the keys that move to the new node, and
/// the keys that move between the ten old nodes.
fn shares<'a>(
    before: impl Fn(u64) -> Option<&'a str>,
    after: impl Fn(u64) -> Option<&'a str>,
) -> (f64, f64) {
    let mut random = Random::seeded(1);
    let mut to_new = 0;
    let mut between = 0;
    for _ in 0..KEYS {
        let hash = random.next_u64();
        let old = before(hash);
        let new = after(hash);
        if old != new {
            *(if new == Some("node-0010:80") { &mut to_new } else { &mut between }) += 1;
        }
    }

    (f64::from(to_new) / f64::from(KEYS), f64::from(between) / f64::from(KEYS))
}

/// Draws a bar for each algorithm: filled for keys that move to the new node, and outlined for keys
/// that move between the old nodes.
fn movement() -> String {
    const ROW: f64 = 26.0;
    const FILLED: &str = "fill-opacity=\"0.6\"";
    const OUTLINED: &str = "fill=\"none\" stroke=\"currentColor\"";
    macro_rules! moved {
        ($new:expr) => {{
            let build = |nodes| $new(servers(nodes)).expect("valid options");
            let before = build(10);
            let after = build(11);
            shares(
                |key| before.get(&key.to_le_bytes()).map(Node::id),
                |key| after.get(&key.to_le_bytes()).map(Node::id),
            )
        }};
    }

    let names: Vec<String> = servers(11).collect();
    let modulo = |nodes: u64| {
        let names = &names;
        move |hash: u64| Some(&*names[(hash % nodes) as usize])
    };
    let ring = |layout| move |nodes| Ring::builder().layout(layout).nodes(nodes).build();
    let rows = [
        ("Ring", moved!(ring(RingLayout::Absolute))),
        ("Ring, ketama", moved!(ring(RingLayout::Ketama))),
        ("Ring, nginx", moved!(ring(RingLayout::Nginx))),
        ("Maglev", moved!(Maglev::new)),
        ("Jump", moved!(Jump::new)),
        ("Rendezvous", moved!(Rendezvous::new)),
        ("hash modulo nodes", shares(modulo(10), modulo(11))),
    ];

    let x = |share: f64| 165.0 + share * 400.0;
    let bottom = 60.0 + ROW * rows.len() as f64;
    let mut label = String::from("Keys that move when an eleventh node joins; at least 9.1%.");
    for (name, (to_new, between)) in rows {
        let to_new = to_new * 100.0;
        let between = between * 100.0;
        let _ =
            write!(label, " {name}: {to_new:.1}% to the new node, {between:.1}% between others.");
    }

    let mut picture = Picture::new(bottom + 10.0, &label);
    picture.text(0.0, 18.0, "start", "keys that move when an eleventh node joins");
    for (x, style, text) in
        [(300.0, FILLED, "to the new node"), (430.0, OUTLINED, "between other nodes")]
    {
        picture.raw(&format!("<path d=\"M{x} 7h12v12h-12z\" {style}/>"));
        picture.text(x + 18.0, 18.0, "start", text);
    }

    let least = x(1.0 / 11.0);
    picture.text(least, 42.0, "middle", "least possible");
    picture.rule((least, 48.0), (least, bottom));
    for (number, (name, (to_new, between))) in rows.into_iter().enumerate() {
        let y = 60.0 + ROW * number as f64;
        let start = x(0.0);
        let middle = x(to_new);
        let end = x(to_new + between);
        picture
            .raw(&format!("<path d=\"M{start:.1} {y:.0}H{middle:.1}v16H{start:.1}z\" {FILLED}/>"));

        let mut figure = format!("{:.1}%", to_new * 100.0);
        if between > 0.0005 {
            let _ = write!(figure, " + {:.1}%", between * 100.0);
            picture.raw(&format!(
                "<path d=\"M{middle:.1} {y:.0}H{end:.1}v16H{middle:.1}z\" {OUTLINED}/>"
            ));
        }
        picture.text(start - 8.0, y + 13.0, "end", name);
        picture.text(end + 6.0, y + 13.0, "start", &figure);
    }
    picture.finish()
}
