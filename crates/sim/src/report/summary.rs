//! The results of many scenarios, and their table.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::judge::most_by_chance;
use crate::judge::property::Property;
use crate::model::run::{CallResult, Tally, Totals};
use crate::report::Report;

const LISTED_SEEDS: usize = 5;

/// How your client and the baseline did in several scenarios, and which properties they tested.
///
/// A client with no protection does no harm, so it can pass every check. To see whether yours
/// helps, print the summary with `Display` or `Debug`, and assert on its numbers:
///
/// ```
/// use tokio::time::timeout;
/// use voussoir_sim::{FaultKind, Property, Simulation};
///
/// let summary = Simulation::new().servers(1).rate(20.0).fault(FaultKind::Down).check(0..2, |cluster| {
///     async move |call| timeout(cluster.timeout(), cluster.call(call)).await == Ok(Ok(()))
/// })?;
/// println!("{summary}");
///
/// // A plain timeout passes, but it rescues no calls. No server hung, so `FailFast` was not tested.
/// assert_eq!(summary.client().failed, summary.baseline().failed);
/// assert_eq!(summary.property(Property::FailFast).applied, 0);
/// # Ok::<(), voussoir_sim::CheckError>(())
/// ```
///
/// The verdict *better* or *worse* needs a difference in failed calls beyond the [margin for
/// chance](Property).
#[derive(Clone, Default, PartialEq)]
pub struct Summary {
    scenarios: u64,
    client: Tally,
    baseline: Tally,
    properties: BTreeMap<Property, PropertyCounts>,
    allowed: BTreeSet<Property>,
    violating_seeds: Vec<u64>,
    /// The number of calls for each of [`CallResult::ODD`].
    odd_results: [usize; CallResult::ODD.len()],
}

/// How many scenarios in a [`Summary`] tested one [`Property`], and with what results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PropertyCounts {
    /// The number of scenarios to which the property applied.
    pub applied: u64,
    /// The number of scenarios in which the client violated the property.
    pub violated: u64,
    /// The number of scenarios that passed only with an [`Excuse`](crate::Excuse).
    pub excused: u64,
}

impl Summary {
    /// Adds the report of a scenario that you have run yourself. You can also `collect` reports.
    pub fn add(&mut self, report: &Report) {
        self.scenarios += 1;
        report.client.good().for_each(|record| self.client.add(record));
        report.baseline.good().for_each(|record| self.baseline.add(record));
        for (count, (result, _)) in self.odd_results.iter_mut().zip(CallResult::ODD) {
            *count += report.client.count(result);
        }

        for check in report.checks() {
            let counts = self.properties.entry(check.property).or_default();
            counts.applied += 1;
            counts.violated += u64::from(check.is_violation());
            counts.excused += u64::from(check.excuse.is_some());
        }

        self.allowed.extend(&report.scenario.allow);
        if report.violations().next().is_some() {
            self.violating_seeds.push(report.scenario.seed);
        }
    }

    /// Returns the number of scenarios.
    pub fn scenarios(&self) -> u64 {
        self.scenarios
    }

    /// Returns the totals for your client, over the calls of all scenarios.
    pub fn client(&self) -> Totals {
        self.client.totals()
    }

    /// Returns the totals for the baseline.
    pub fn baseline(&self) -> Totals {
        self.baseline.totals()
    }

    /// Returns how often a property applied, and how often it was violated.
    pub fn property(&self, property: Property) -> PropertyCounts {
        self.properties.get(&property).copied().unwrap_or_default()
    }

    /// Returns the seeds that violated a property, in the order of their runs.
    pub fn violating_seeds(&self) -> &[u64] {
        &self.violating_seeds
    }

    /// Returns a string such as "held in 9 of 10, 1 violated", or `None` if the property never
    /// applied.
    pub(crate) fn result_of(&self, property: Property) -> Option<String> {
        let PropertyCounts { applied, violated, excused } = self.properties.get(&property)?;

        let mut parts = vec![format!("held in {} of {applied}", applied - violated - excused)];
        parts.extend((*violated > 0).then(|| format!("{violated} violated")));
        parts.extend((*excused > 0).then(|| format!("{excused} excused")));
        Some(parts.join(", "))
    }

    fn why_untested(&self, property: Property) -> String {
        if self.allowed.contains(&property) {
            "not tested: skipped with `allow`".to_owned()
        } else {
            format!("not tested: needs {}", property.condition())
        }
    }

    pub(crate) fn write_notes(&self, f: &mut fmt::Formatter<'_>, client: &str) -> fmt::Result {
        if self.client().retried == 0 {
            write!(
                f,
                "\nnote: {client} never retried, so no retry was tested; a `Policy` needs `PolicyBuilder::idempotent`"
            )?;
        }
        for (count, (_, text)) in self.odd_results.into_iter().zip(CallResult::ODD) {
            if count > 0 {
                write!(f, "\nnote: {count} calls of {client} {text}")?;
            }
        }
        if !self.violating_seeds.is_empty() {
            write!(f, "\nnote: {client} violates a property in {}", list(&self.violating_seeds))?;
        }
        Ok(())
    }
}

impl FromIterator<Report> for Summary {
    fn from_iter<I: IntoIterator<Item = Report>>(reports: I) -> Self {
        let mut summary = Self::default();
        for report in reports {
            summary.add(&report);
        }
        summary
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let client = self.client();
        let baseline = self.baseline();
        write_table(f, self.scenarios, &[("client", client), ("baseline", baseline)])?;

        let verdict = verdict(client, baseline);
        write!(f, "\nin failed calls, the client is {verdict} than the baseline")?;
        if baseline.failed == 0 {
            f.write_str("\nnote: the baseline failed no call, so no outage was tested")?;
        }
        self.write_notes(f, "the client")?;
        writeln!(f)?;

        for &property in Property::ALL {
            let result = self.result_of(property).unwrap_or_else(|| self.why_untested(property));
            write!(f, "\n{property:15}{result}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

pub(crate) fn write_table(
    f: &mut fmt::Formatter<'_>,
    scenarios: u64,
    rows: &[(&str, Totals)],
) -> fmt::Result {
    let corner = format!("{scenarios} scenario{}", if scenarios == 1 { "" } else { "s" });
    writeln!(f, "{corner:15}    failed calls  attempts per call  mean latency  p99 latency")?;

    for (name, totals) in rows {
        writeln!(
            f,
            "{name:15}{:8}{:7.1}%{:19.2}{:12.3} s{:11.3} s",
            totals.failed,
            100.0 * totals.failure_rate(),
            totals.attempts_per_call(),
            totals.mean_latency().as_secs_f64(),
            totals.p99_latency.as_secs_f64(),
        )?;
    }
    Ok(())
}

/// Compares the numbers of failed calls. Returns `Equal` if chance can explain the difference.
pub(crate) fn compare_failures(one: Totals, other: Totals) -> Ordering {
    let fewer = one.failed.min(other.failed) as f64;
    let more = one.failed.max(other.failed) as f64;
    if more > most_by_chance(fewer) { one.failed.cmp(&other.failed) } else { Ordering::Equal }
}

pub(crate) fn verdict(client: Totals, reference: Totals) -> &'static str {
    match compare_failures(client, reference) {
        Ordering::Less => "BETTER",
        Ordering::Equal => "NO BETTER",
        Ordering::Greater => "WORSE",
    }
}

pub(crate) fn list(seeds: &[u64]) -> String {
    let mut first: Vec<_> = seeds.iter().take(LISTED_SEEDS).map(ToString::to_string).collect();
    first.extend((seeds.len() > LISTED_SEEDS).then(|| "...".to_owned()));

    match seeds {
        [] => "no seed".to_owned(),
        [seed] => format!("seed {seed}"),
        _ => format!("{} seeds ({})", seeds.len(), first.join(", ")),
    }
}
