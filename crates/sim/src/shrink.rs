//! Simplifies a scenario for as long as it violates the same property.

use crate::judge::property::Property;
use crate::model::call::CallKind;
use crate::model::runner::NewClient;
use crate::random::Distribution;
use crate::report::Report;
use crate::scenario::Scenario;
use crate::scenario::ingredient::Ingredient;
use crate::simulation::Simulation;

/// Below this utilization, calls hardly queue, so shrinking stops adding workers.
const IDLE: f64 = 0.1;

pub(crate) fn shrink(
    mut report: Report,
    property: Property,
    facts: &Simulation,
    new_client: NewClient<'_>,
) -> Report {
    loop {
        let simpler = simplifications(report.scenario(), facts)
            .into_iter()
            .filter_map(|scenario| Report::new(scenario, new_client).ok())
            .find(|report| report.violations().any(|check| check.property == property));

        match simpler {
            Some(simpler) => report = simpler,
            None => return report,
        }
    }
}

/// Returns the scenarios that are one step simpler, and keep the options that the user has set. No
/// step undoes another, so shrinking always ends.
fn simplifications(scenario: &Scenario, facts: &Simulation) -> Vec<Scenario> {
    let mut all = Vec::new();
    let mut step = |change: &dyn Fn(&mut Scenario)| {
        let mut simpler = scenario.clone();
        change(&mut simpler);
        facts.impose_on(&mut simpler);
        forget_servers_that_never_join(&mut simpler);
        if simpler != *scenario && !all.contains(&simpler) {
            all.push(simpler);
        }
    };

    for ingredient in Ingredient::ALL.iter().filter(|&&it| facts.share_of(it) < 1.0) {
        step(&|it| ingredient.remove(it));
    }

    step(&|it| it.neighbor = None);
    if facts.fault.is_none() {
        step(&|it| it.faults.clear());
    }
    step(&|it| it.faults.truncate(it.faults.len().div_ceil(2)));
    step(&|it| it.faults = it.faults.split_off(it.faults.len() / 2));
    step(&|it| it.changes.truncate(it.changes.len() / 2));
    step(&|it| it.announce_every = None);

    if facts.calls.is_none() && scenario.calls != [CallKind::Get] {
        step(&|it| it.calls = vec![CallKind::Get]);
        step(&|it| it.calls = vec![CallKind::Post]);
    }
    step(&|it| it.distribution = Distribution::Uniform);
    step(&|it| it.unequal_speeds = false);
    step(&|it| it.queue = None);
    step(&|it| it.finish_canceled = false);
    if facts.utilization.is_none() && scenario.utilization(scenario.local_weight()) > IDLE {
        step(&|it| it.workers *= 4);
    }

    all
}

fn forget_servers_that_never_join(scenario: &mut Scenario) {
    let count = scenario.all_servers();
    scenario.weights.truncate(count);
    scenario.remote.retain(|&id| id < count);
    scenario.standby.retain(|&id| id < count);
}
