//! Two clients in the same scenarios.

use std::cmp::Ordering;
use std::fmt;

use crate::judge::property::Property;
use crate::report::Report;
use crate::report::chart::{Chart, Overview};
use crate::report::summary::{Summary, compare_failures, list, verdict, write_table};

/// How two clients performed when given the same scenarios and the same calls.
///
/// `Display` and `Debug` print a table, whose baseline row comes from the current client's runs.
///
/// ```
/// # mod voussoir { pub use voussoir_breaker as breaker; }
/// use std::time::Duration;
/// use voussoir::breaker::{Policy, Retry};
/// use voussoir_sim::{CallKind, Cluster, FaultKind, Simulation};
///
/// let client = |attempts, cluster: Cluster| {
///     let retry = Retry::default().max_attempts(attempts);
///     let policy = Policy::builder()
///         .timeout(Duration::from_secs(30))
///         .attempt_timeout(cluster.timeout())
///         .retry(retry)
///         .idempotent()
///         .build()
///         .unwrap();
///     async move |call| policy.call_async(|_| cluster.call(call)).await.is_ok()
/// };
///
/// // Does a second attempt help against occasional errors?
/// let errors = FaultKind::Status { code: 500, retry_after: false, share: 0.1 };
/// let simulation = Simulation::new().servers(1).rate(20.0).utilization(0.3).calls([CallKind::Get]).fault(errors);
/// let comparison = simulation.compare(0..2, |cluster| client(1, cluster), |cluster| client(2, cluster))?;
///
/// println!("{comparison}");
/// assert!(comparison.proposed().client().failed < comparison.current().client().failed / 2);
/// # Ok::<(), voussoir_sim::ConfigError>(())
/// ```
#[derive(Clone, PartialEq)]
#[must_use = "print the comparison, or assert on its numbers"]
#[doc(alias = "A/B test")]
pub struct Comparison {
    current: Summary,
    proposed: Summary,
    better_seeds: Vec<u64>,
    worse_seeds: Vec<u64>,
    /// The reports of the current and the proposed client for the scenario of the chart.
    most_different: [Report; 2],
}

impl Comparison {
    pub(crate) fn new(current: Report, proposed: Report) -> Self {
        let mut comparison = Self {
            current: Summary::default(),
            proposed: Summary::default(),
            better_seeds: Vec::new(),
            worse_seeds: Vec::new(),
            most_different: [current.clone(), proposed.clone()],
        };
        comparison.add(current, proposed);
        comparison
    }

    /// Returns the summary for the current (first) client.
    pub fn current(&self) -> &Summary {
        &self.current
    }

    /// Returns the summary for the proposed (second) client.
    pub fn proposed(&self) -> &Summary {
        &self.proposed
    }

    /// Returns the seeds in which the proposed client failed fewer calls, by more than the [margin
    /// for chance](crate::Property).
    pub fn better_seeds(&self) -> &[u64] {
        &self.better_seeds
    }

    /// Returns the seeds in which the proposed client failed more calls, by more than that margin.
    pub fn worse_seeds(&self) -> &[u64] {
        &self.worse_seeds
    }

    /// Returns a [chart](Report::to_svg) of the totals, and of the scenario in which the clients
    /// differ most in failed calls.
    ///
    /// ```
    /// use voussoir_sim::{Cluster, Scenario};
    ///
    /// let plain = |cluster: Cluster| async move |call| cluster.call(call).await.is_ok();
    /// let comparison = Scenario::new().rate(1.0).compare(plain, |_| async |_| false)?;
    /// assert!(comparison.to_svg().starts_with("<svg"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn to_svg(&self) -> String {
        let [current, proposed] = &self.most_different;
        let scenarios = self.current.scenarios();
        let totals = [self.proposed.client(), self.current.client()];

        let chart = Chart {
            title: "Failed calls and attempts, for the current and the proposed client",
            description: self.to_string(),
            overview: (scenarios > 1).then_some(Overview { scenarios, totals }),
            scenario: current.scenario(),
            runs: [("proposed", &proposed.client), ("current", &current.client)],
            findings: Vec::new(),
        };
        chart.to_string()
    }

    pub(crate) fn add(&mut self, current: Report, proposed: Report) {
        self.current.add(&current);
        self.proposed.add(&proposed);

        match compare_failures(proposed.client(), current.client()) {
            Ordering::Less => self.better_seeds.push(current.scenario.seed),
            Ordering::Greater => self.worse_seeds.push(current.scenario.seed),
            Ordering::Equal => {}
        }

        let reports = [current, proposed];
        if difference(&reports) > difference(&self.most_different) {
            self.most_different = reports;
        }
    }

    fn write_properties(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let results = |summary: &Summary, property| {
            summary.result_of(property).unwrap_or_else(|| "not tested".to_owned())
        };
        let widths = Property::ALL.iter().map(|&it| results(&self.current, it).len());
        let width = widths.max().unwrap_or(0);

        write!(f, "{:15}{:width$}  proposed", "", "current")?;
        for &property in Property::ALL {
            let current = results(&self.current, property);
            write!(f, "\n{property:15}{current:width$}  {}", results(&self.proposed, property))?;
        }
        Ok(())
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let current = self.current.client();
        let proposed = self.proposed.client();
        let rows =
            [("current", current), ("proposed", proposed), ("baseline", self.current.baseline())];
        write_table(f, self.current.scenarios(), &rows)?;

        let verdict = verdict(proposed, current);
        writeln!(f, "\nin failed calls, the proposed client is {verdict} than the current one")?;
        let better = list(&self.better_seeds);
        let worse = list(&self.worse_seeds);
        write!(f, "seed by seed, it is better in {better}, and worse in {worse}")?;
        self.current.write_notes(f, "the current client")?;
        self.proposed.write_notes(f, "the proposed client")?;

        f.write_str("\n\n")?;
        self.write_properties(f)
    }
}

impl fmt::Debug for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn difference([current, proposed]: &[Report; 2]) -> u64 {
    current.client().failed.abs_diff(proposed.client().failed)
}
