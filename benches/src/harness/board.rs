//! Runs the cases of an area and turns the results into rows.

use super::case::{Case, Computed, Contestant, Figure, Span, Timed};
use super::floor::Floor;
use super::round::{Lane, Measurement, Plan, measure};
use super::row::{Row, Unit};
use crate::area::Area;
use crate::bars;
use crate::inputs::{Inputs, SplitMix};

/// Builds and runs the cases of `area` whose name contains `part`, and returns their rows.
pub fn run(area: &Area, inputs: &Inputs, plan: Plan, part: &str) -> Vec<Row> {
    let mut random = SplitMix::new(plan.builds as u64);
    let mut padding = Vec::new();
    let mut cases = Vec::new();
    let mut measurements: Vec<Measurement> = Vec::new();
    for _ in 0..plan.builds {
        drop(core::mem::take(&mut cases));
        // Keep a random amount of memory allocated, so that the cases are built at different
        // addresses in each iteration.
        padding.extend((0..random.below(64)).map(|_| vec![1_u8; 1 << 14]));
        cases = (area.cases)(inputs);
        cases.retain(|case| case.name().contains(part));

        let floors: Vec<_> =
            timed(&cases).filter_map(|case| case.floor).map(Floor::contestant).collect();
        let mut lanes = lanes(&cases, &floors, plan);
        measure(&mut lanes, plan.rounds);
        if lanes.is_empty() {
            break;
        }

        let found = lanes.into_iter().map(Lane::into_measurement);
        if measurements.is_empty() {
            measurements = found.collect();
        } else {
            measurements.iter_mut().zip(found).for_each(|(all, more)| all.extend(more));
        }
    }

    let mut measurements = measurements.into_iter();
    let mut rows = Vec::new();
    for case in &cases {
        match case {
            Case::Timed(case) => {
                for &threads in case.threads {
                    rows.push(timed_row(area, case, threads, &mut measurements));
                }
                if case.allocations {
                    rows.extend(computed_row(area, &allocations(case)));
                }
            }
            Case::Computed(case) => rows.extend(computed_row(area, case)),
        }
    }

    rows.iter_mut().for_each(bars::judge);
    rows
}

/// Returns the names of the rows that `cases` produce.
pub fn row_names(cases: &[Case]) -> Vec<String> {
    let mut names = Vec::new();
    for case in cases {
        match case {
            Case::Timed(case) => {
                names.extend(case.threads.iter().map(|&threads| timed_name(case, threads)));
                names.extend(case.allocations.then(|| allocations_name(case)));
            }
            Case::Computed(case) => names.push(case.name.clone()),
        }
    }
    names
}

fn timed(cases: &[Case]) -> impl Iterator<Item = &Timed> {
    cases.iter().filter_map(|case| if let Case::Timed(case) = case { Some(case) } else { None })
}

/// Returns the lanes to measure, where a lane is one contestant with one number of threads. For
/// each case and number of threads, the order is: the baseline (`floor`) if there is one, our
/// contestant, and the competitors.
fn lanes<'a>(cases: &'a [Case], floors: &'a [Contestant], plan: Plan) -> Vec<Lane<'a>> {
    let mut floors = floors.iter();
    let mut lanes = Vec::new();
    for case in timed(cases) {
        let length = plan.length.max(case.min_length);
        let floor = case.floor.and_then(|_| floors.next());
        for &threads in case.threads {
            lanes.extend(floor.map(|floor| Lane::new(floor, threads, true, plan.length)));
            let lane = |contestant| Lane::new(contestant, threads, case.answer, length);
            lanes.extend(case.contestants().map(lane));
        }
    }
    lanes
}

fn timed_name(case: &Timed, threads: usize) -> String {
    if threads == 1 { case.name.clone() } else { format!("{}, {threads} threads", case.name) }
}

fn timed_row(
    area: &Area,
    case: &Timed,
    threads: usize,
    measurements: &mut impl Iterator<Item = Measurement>,
) -> Row {
    let unit = if threads == 1 { Unit::NanosPerOperation } else { Unit::MegaOperationsPerSecond };
    let mut next = || {
        let measurement = measurements.next().unwrap_or_default();
        let rate = measurement.rate();
        (if threads == 1 { 1e3 / rate } else { rate }, measurement.wrong)
    };

    let floor = case.floor.map(|_| next().0);
    let mut invalid = Vec::new();
    let mut figures = Vec::new();
    for contestant in case.contestants() {
        let (figure, wrong) = next();
        if wrong {
            invalid.push(contestant.name().to_owned());
        }
        figures.push((contestant.name().to_owned(), figure));
    }

    let (_, ours) = figures.remove(0);
    figures.retain(|(name, _)| !invalid.contains(name));
    Row { floor, invalid, ..Row::new(area.name, timed_name(case, threads), unit, ours, figures) }
}

/// Computes a case's row. If a competitor's figure cannot be measured, prints the reason and leaves
/// that figure out. If voussoir's figure cannot be measured, leaves out the whole row.
fn computed_row(area: &Area, case: &Computed) -> Option<Row> {
    let compute = |figure: &Figure| match (figure.compute)() {
        Ok(value) if !value.is_nan() => Some(value),
        failed => {
            let reason = failed.err().unwrap_or_else(|| format!("no result for {}", figure.name));
            println!("{}, {}: skipped: {reason}", area.name, case.name);
            None
        }
    };

    let ours = compute(&case.ours)?;
    let peers = case.peers.iter().filter_map(|peer| Some((peer.name.clone(), compute(peer)?)));
    Some(Row::new(area.name, case.name.clone(), case.unit, ours, peers.collect()))
}

fn allocations_name(case: &Timed) -> String {
    format!("{}, allocations", case.name)
}

fn allocations(case: &Timed) -> Computed {
    let figure = |contestant: &Contestant| {
        let count = allocations_per_operation(contestant);
        Figure::new(contestant.name(), move || count)
    };
    Computed {
        name: allocations_name(case),
        unit: Unit::AllocationsPerOperation,
        ours: figure(&case.ours),
        peers: case.peers.iter().map(figure).collect(),
    }
}

/// Returns the mean number of allocations per operation, after warming up the thread.
fn allocations_per_operation(contestant: &Contestant) -> f64 {
    const COUNT: usize = 4096;
    contestant.run(Span { first: 0, count: COUNT });
    let counted = allocation_counter::measure(|| {
        contestant.run(Span { first: COUNT, count: COUNT });
    });
    counted.count_total as f64 / COUNT as f64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::report::Report;

    #[test]
    fn a_failed_measurement_is_left_out_of_the_report_instead_of_printed_as_nan() {
        let area = Area {
            name: "area",
            about: "",
            cases: |_| {
                let pair =
                    |name, result| Computed::try_pair(name, Unit::Millis, "peer", || result).into();
                vec![
                    pair("missing program", Err("no nginx".to_owned())),
                    pair("ours fails", Ok([f64::NAN, 1.0])),
                    pair("peer fails", Ok([1.0, f64::NAN])),
                ]
            },
        };

        let rows = run(&area, &Inputs::TINY, Plan::QUICK, "");
        assert_eq!(rows.iter().map(|row| &row.case).collect::<Vec<_>>(), ["peer fails"]);
        assert!(!Report { title: "", rows: &rows }.to_string().contains("NaN"));
    }

    #[test]
    fn allocating_in_every_second_operation_gives_half_an_allocation_per_operation() {
        let contestant = Contestant::each("boxes", |index| {
            index % 2 == 0 || *core::hint::black_box(Box::new(index)) == index
        });
        let found = allocations_per_operation(&contestant);
        assert!((found - 0.5).abs() < 1e-9, "{found}");
    }
}
