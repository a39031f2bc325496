//! The search over seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use voussoir_core::ConfigError;

use crate::call::{Call, CallKind};
use crate::cluster::Cluster;
use crate::error::CheckError;
use crate::fault::FaultKind;
use crate::ingredient::{self, Ingredient};
use crate::limits::{self, within};
use crate::property::Property;
use crate::report::Report;
use crate::scenario::Scenario;
use crate::{generator, runner, shrink};

/// With nine ingredients, this leaves about a fifth of the seeds without any.
const USUAL_SHARE: f64 = 1.0 / 6.0;

/// A search for outages that your client handles badly.
///
/// State the facts that you know about your dependency. Each seed [draws all others](crate#what-a-seed-draws).
///
/// ```
/// use std::time::Duration;
/// use voussoir_sim::{CallKind, Simulation};
///
/// let database = Simulation::new().servers(1).rate(100.0).timeout(Duration::from_secs(1)).calls([CallKind::Get]);
/// println!("{:#}", database.scenario(7)?);
/// # Ok::<(), voussoir_sim::ConfigError>(())
/// ```
///
/// With the feature `serde`, you can read it from a file. The keys are the names of the methods, except that
/// `ingredients` is a table of shares.
#[derive(Clone, Debug, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[must_use = "a simulation is played by `check`"]
#[doc(alias = "deterministic simulation testing", alias = "chaos testing")]
pub struct Simulation {
    pub(crate) servers: Option<usize>,
    pub(crate) rate: Option<f64>,
    pub(crate) utilization: Option<f64>,
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration::optional"))]
    pub(crate) service_time: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration::optional"))]
    pub(crate) timeout: Option<Duration>,
    pub(crate) calls: Option<Vec<CallKind>>,
    pub(crate) fault: Option<FaultKind>,
    pub(crate) allow: BTreeSet<Property>,
    ingredients: BTreeMap<Ingredient, f64>,
}

impl Simulation {
    /// Creates a simulation in which the seed chooses everything. It has no optional [`Ingredient`].
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the number of servers.
    pub fn servers(self, count: usize) -> Self {
        Self { servers: Some(count), ..self }
    }

    /// Sets the mean number of calls per second.
    pub fn rate(self, per_second: f64) -> Self {
        Self { rate: Some(per_second), ..self }
    }

    /// Sets the share of the workers that are busy without a fault, such as 0.5.
    ///
    /// The utilization of a scenario can be lower, because a server has a whole number of workers.
    pub fn utilization(self, share: f64) -> Self {
        Self { utilization: Some(share), ..self }
    }

    /// Sets the mean time for which a call occupies a worker, which is its latency without queueing.
    ///
    /// Also set a longer [`timeout`](Self::timeout). A seed can choose one as short as 250 ms, and a scenario in which
    /// most calls time out without a fault tests little.
    pub fn service_time(self, mean: Duration) -> Self {
        Self { service_time: Some(mean), ..self }
    }

    /// Sets the timeout that your client has for one attempt. The baseline uses it, too.
    ///
    /// Without this option, your client must take its timeout from [`Cluster::timeout`].
    pub fn timeout(self, time: Duration) -> Self {
        Self { timeout: Some(time), ..self }
    }

    /// Sets the kinds of calls. Each entry is equally likely, so repeat a kind to make it more frequent.
    pub fn calls(self, mix: impl IntoIterator<Item = CallKind>) -> Self {
        Self { calls: Some(mix.into_iter().collect()), ..self }
    }

    /// Plays only this kind of fault, and no noisy neighbor. The seed still chooses the servers and the times.
    pub fn fault(self, kind: FaultKind) -> Self {
        Self { fault: Some(kind), ..self }
    }

    /// Adds an ingredient to this share of the seeds. With 1.0, it is a fact that shrinking keeps.
    pub fn ingredient(mut self, ingredient: Ingredient, share: f64) -> Self {
        self.ingredients.insert(ingredient, share);
        self
    }

    /// Adds each [`Ingredient`] to a sixth of the seeds, independently of the others.
    pub fn all_ingredients(self) -> Self {
        let ingredients = Ingredient::ALL.iter().map(|&ingredient| (ingredient, USUAL_SHARE));
        Self { ingredients: ingredients.collect(), ..self }
    }

    /// Skips a property that your client does not promise.
    pub fn allow(mut self, property: Property) -> Self {
        self.allow.insert(property);
        self
    }

    /// Plays the scenario of each seed, and stops at the first violation.
    ///
    /// `new_client` must [create a new client](crate#writing-a-client) each time.
    ///
    /// # Errors
    ///
    /// Returns the first violation after shrinking: its scenario is simplified for as long as it violates the same
    /// property. Also returns an error if `seeds` is empty, or if an option is outside its [limits](crate#limits).
    pub fn check<C>(
        &self,
        seeds: impl IntoIterator<Item = u64>,
        new_client: impl Fn(Cluster) -> C + Sync,
    ) -> Result<(), CheckError>
    where
        C: AsyncFn(Call) -> bool + 'static,
    {
        let new_client = |cluster| runner::boxed(new_client(cluster));
        let mut seeds = seeds.into_iter().peekable();
        if seeds.peek().is_none() {
            return Err(ConfigError::new("seeds", "[]", "at least one seed").into());
        }

        for seed in seeds {
            let report = Report::new(self.scenario(seed)?, &new_client)?;
            let violation = report.violations().next().copied();
            if let Some(check) = violation {
                let simplest = shrink::shrink(report, check.property, self, &new_client);
                return Err(CheckError::Violation(Box::new(simplest)));
            }
        }

        Ok(())
    }

    /// Returns the scenario of a seed. To replay it, call [`Scenario::run`].
    ///
    /// # Errors
    ///
    /// Returns an error if an option is outside its [limits](crate#limits).
    pub fn scenario(&self, seed: u64) -> Result<Scenario, ConfigError> {
        self.validate()?;

        let mut scenario = generator::draw(self, seed);
        ingredient::add_all(self, &mut scenario);
        scenario.validate()?;
        Ok(scenario)
    }

    /// Returns the share of the seeds that have this ingredient.
    pub(crate) fn share_of(&self, ingredient: Ingredient) -> f64 {
        self.ingredients.get(&ingredient).copied().unwrap_or(0.0)
    }

    fn validate(&self) -> Result<(), ConfigError> {
        const VALID: Result<(), ConfigError> = Ok(());

        self.servers.map_or(VALID, |count| within("servers", count, limits::SERVERS))?;
        self.rate.map_or(VALID, |rate| within("rate", rate, limits::RATE))?;
        self.utilization
            .map_or(VALID, |share| within("utilization", share, limits::UTILIZATION))?;
        self.service_time.map_or(VALID, |time| within("service_time", time, limits::SHORT_TIME))?;
        self.timeout.map_or(VALID, |time| within("timeout", time, limits::TIMEOUT))?;

        // Otherwise the baseline fails without a fault, and a client that fails all calls would pass.
        if let Some(service_time) = self.service_time
            && let Some(timeout) = self.timeout
            && service_time >= timeout
        {
            let expected = format!("less than the timeout of {timeout:?}");
            return Err(ConfigError::new("service_time", format!("{service_time:?}"), expected));
        }

        self.calls.as_deref().map_or(VALID, limits::check_mix)?;
        self.fault.map_or(VALID, limits::check_fault_kind)?;
        self.ingredients.values().try_for_each(|&share| within("ingredient", share, 0.0..=1.0))
    }
}
