//! Rendering reports as SVG charts.

use voussoir_sim::{CallKind, FaultKind, Neighbor, Scenario, Simulation};

use crate::common::*;

fn assert_well_formed(svg: &str) {
    let document = roxmltree::Document::parse(svg).unwrap();
    assert!(document.root_element().has_tag_name(("http://www.w3.org/2000/svg", "svg")));
    assert!(!svg.contains("NaN") && !svg.contains("inf"), "{svg}");
}

#[test]
fn the_chart_is_well_formed_and_has_a_text_alternative() {
    let neighbor = Neighbor::new(CallKind::SlowPage, secs(1)..secs(10));
    let scenario = outage(1, all_servers(FaultKind::Crash)).neighbor(neighbor);
    let report = scenario.run(three_attempts).unwrap();
    let svg = report.to_svg();
    assert_well_formed(&svg);

    let document = roxmltree::Document::parse(&svg).unwrap();
    let description = document.descendants().find(|node| node.has_tag_name("desc")).unwrap();
    let description = description.text().unwrap();
    assert!(description.contains(&format!("{} failed with the client", report.client().failed)));
    assert!(description.contains("violated: Amplification"));
}

#[test]
fn a_run_without_calls_has_a_chart_and_a_table() {
    let scenario: Scenario =
        outage(1, all_servers(FaultKind::Down)).rate(0.001).client_start(secs(10));
    let report = scenario.run(one_attempt).unwrap();

    assert_eq!(report.client().calls, 0);
    assert_well_formed(&report.to_svg());
    assert!(!report.to_string().contains("NaN"), "{report}");
}

#[test]
fn a_comparison_chart_shows_the_totals_and_the_seed_where_the_clients_differ_most() {
    let simulation = Simulation::new().servers(1).rate(1.0).utilization(0.1).fault(SOME_ERRORS);
    let compare = |seeds| simulation.compare(seeds, one_attempt, three_attempts).unwrap();
    let most_different = (0..3).max_by_key(|&seed| {
        let comparison = compare(seed..seed + 1);
        comparison.current().client().failed - comparison.proposed().client().failed
    });

    let comparison = compare(0..3);
    let svg = comparison.to_svg();
    assert_well_formed(&svg);
    assert!(svg.contains(&format!(">seed {}<", most_different.unwrap())), "{svg}");
    assert!(
        svg.contains(&format!(">{:.2}%<", 100.0 * comparison.current().client().failure_rate())),
        "{svg}"
    );
}
