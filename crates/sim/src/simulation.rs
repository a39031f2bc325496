//! The search over seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use voussoir_core::ConfigError;

use crate::error::CheckError;
use crate::judge::property::Property;
use crate::model::call::{Call, CallKind};
use crate::model::cluster::Cluster;
use crate::model::runner;
use crate::random::{Distribution, Latency};
use crate::report::Report;
use crate::report::comparison::Comparison;
use crate::report::summary::Summary;
use crate::scenario::fault::FaultKind;
use crate::scenario::generator;
use crate::scenario::ingredient::{self, Ingredient};
use crate::scenario::limits::{self, part_within, within};
use crate::scenario::{Quota, Scenario};
use crate::shrink;

/// The share of the seeds to which `all_ingredients` adds each ingredient. This gives a scenario
/// about two ingredients on average.
const USUAL_SHARE: f64 = 1.0 / 6.0;

/// A search for outages that your client handles badly.
///
/// Set the options that you know about the service that you call, such as its number of servers or
/// your request rate. Each seed [chooses the remaining options](crate#what-a-seed-draws), and
/// decides what goes wrong. Then call [`check`](Self::check) to test your client, or print the
/// scenario that a seed generates:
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
/// With the `serde` feature, you can read a simulation from a file. The keys have the same names as
/// the methods, except for `ingredients`, which is a table that maps each ingredient to its share
/// of the seeds.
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
    service_time: Option<Duration>,
    distribution: Option<Distribution>,
    latency: Option<Latency>,
    queue: Option<usize>,
    retry_after: Option<bool>,
    finish_canceled: Option<bool>,
    rate_limit: Option<Quota>,
    processes: Option<u32>,
    worker_pool: Option<usize>,
    cache: Option<bool>,
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration::optional"))]
    patience: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration::optional"))]
    deadline: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration::optional"))]
    pub(crate) timeout: Option<Duration>,
    pub(crate) calls: Option<Vec<CallKind>>,
    pub(crate) fault: Option<FaultKind>,
    pub(crate) allow: BTreeSet<Property>,
    ingredients: BTreeMap<Ingredient, f64>,
}

impl Simulation {
    /// Creates a simulation in which the seed chooses everything. No [`Ingredient`] is enabled.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the number of servers.
    pub fn servers(self, count: usize) -> Self {
        Self { servers: Some(count), ..self }
    }

    /// Sets the mean number of calls per second, summed over all client processes.
    pub fn rate(self, per_second: f64) -> Self {
        Self { rate: Some(per_second), ..self }
    }

    /// Sets how busy the servers are when there is no fault. For example, 0.5 means that half of
    /// their workers are busy on average.
    ///
    /// A scenario's actual utilization can be lower, because the number of workers per server is
    /// rounded up.
    pub fn utilization(self, share: f64) -> Self {
        Self { utilization: Some(share), ..self }
    }

    /// Sets the mean time that a server's worker spends on a call, which is the call's latency
    /// without any queueing.
    ///
    /// If you set this option, also set a [`timeout`](Self::timeout) that is longer. Otherwise, a
    /// seed can choose a timeout as short as 250 ms, and you learn little from a scenario in which
    /// most calls time out even without a fault.
    pub fn service_time(self, mean: Duration) -> Self {
        Self { service_time: Some(mean), ..self }
    }

    /// Sets how service times vary.
    pub fn distribution(self, distribution: Distribution) -> Self {
        Self { distribution: Some(distribution), ..self }
    }

    /// Sets the median and the 99th percentile of the service's latency. The simulator adds
    /// queueing time on top, so use numbers that you measured at low load.
    ///
    /// Use this option instead of [`service_time`](Self::service_time) and
    /// [`distribution`](Self::distribution), and set the [`timeout`](Self::timeout) as well. In a
    /// file, write `latency = { p50 = "20ms", p99 = "300ms" }`.
    pub fn latency(self, p50: Duration, p99: Duration) -> Self {
        Self { latency: Some(Latency { p50, p99 }), ..self }
    }

    /// Sets how many calls can wait in a server's queue. When its queue is full, a server answers
    /// with status 503 (load shedding). If servers have weights, `places` is multiplied by each
    /// server's weight.
    ///
    /// If your servers never shed load, pass 1,000,000.
    pub fn queue(self, places: usize) -> Self {
        Self { queue: Some(places), ..self }
    }

    /// Sets whether a server with a full queue adds `Retry-After: 1` to its 503 responses.
    pub fn retry_after(self, enabled: bool) -> Self {
        Self { retry_after: Some(enabled), ..self }
    }

    /// Sets whether servers still execute a call that the client has canceled, as most databases
    /// do.
    pub fn finish_canceled(self, enabled: bool) -> Self {
        Self { finish_canceled: Some(enabled), ..self }
    }

    /// Gives the service a rate limit, in calls per second. The client is told the `published`
    /// limit, and the servers enforce the `granted` limit. See [`Scenario::rate_limit`].
    ///
    /// Set the [`rate`](Self::rate) as well, or a seed can choose a rate far above the limit.
    #[doc(alias = "quota")]
    pub fn rate_limit(self, published: u32, granted: u32) -> Self {
        Self { rate_limit: Some(Quota { published, granted }), ..self }
    }

    /// Sets the number of client processes. The default is 1. See [`Scenario::processes`].
    pub fn processes(self, count: u32) -> Self {
        Self { processes: Some(count), ..self }
    }

    /// Sends the calls from a fixed pool of workers, as a batch job does. See
    /// [`Scenario::worker_pool`].
    pub fn worker_pool(self, workers: usize) -> Self {
        Self { worker_pool: Some(workers), ..self }
    }

    /// Sets whether your client has a cache. See [`Scenario::cache`].
    pub fn cache(self, enabled: bool) -> Self {
        Self { cache: Some(enabled), ..self }
    }

    /// Makes callers give up and cancel any call that takes longer than `time`. This does not apply
    /// to the noisy neighbor.
    pub fn patience(self, time: Duration) -> Self {
        Self { patience: Some(time), ..self }
    }

    /// Sets the caller's deadline: a success that takes longer counts as a failure.
    ///
    /// The default is ten times the timeout. The deadline does not apply if the calls come from a
    /// worker pool. See [`Scenario::deadline`].
    pub fn deadline(self, time: Duration) -> Self {
        Self { deadline: Some(time), ..self }
    }

    /// Tells the simulator which timeout your client uses for one attempt. The baseline uses the
    /// same timeout.
    ///
    /// If you do not set this option, each seed chooses a timeout, and your client must read it
    /// from [`Cluster::timeout`].
    pub fn timeout(self, time: Duration) -> Self {
        Self { timeout: Some(time), ..self }
    }

    /// Sets the kinds of calls that callers send. Each entry in `mix` is equally likely, so repeat
    /// a kind to make it more frequent.
    pub fn calls(self, mix: impl IntoIterator<Item = CallKind>) -> Self {
        Self { calls: Some(mix.into_iter().collect()), ..self }
    }

    /// Restricts the search to this kind of fault, with no noisy neighbor. The seed still chooses
    /// which servers the fault affects, and when.
    pub fn fault(self, kind: FaultKind) -> Self {
        Self { fault: Some(kind), ..self }
    }

    /// Adds an [`Ingredient`] to a share of the seeds, from 0.0 (none) to 1.0 (all).
    ///
    /// When the simulator shrinks a failing scenario, it tries to remove ingredients, but it keeps
    /// any ingredient with a share of 1.0. An ingredient never overrides an option that you have
    /// set.
    pub fn ingredient(mut self, ingredient: Ingredient, share: f64) -> Self {
        self.ingredients.insert(ingredient, share);
        self
    }

    /// Adds every [`Ingredient`] to a sixth of the seeds. Each ingredient is chosen independently
    /// of the others.
    pub fn all_ingredients(self) -> Self {
        let ingredients = Ingredient::ALL.iter().map(|&ingredient| (ingredient, USUAL_SHARE));
        Self { ingredients: ingredients.collect(), ..self }
    }

    /// Allows your client to violate `property`, by skipping its check. Use this for a property
    /// that your client is not meant to have.
    pub fn allow(mut self, property: Property) -> Self {
        self.allow.insert(property);
        self
    }

    /// Runs your client through each seed's scenario, and stops at the first violation.
    ///
    /// If there is no violation, this method returns a [`Summary`], which shows whether your client
    /// actually does better than the baseline. `new_client` is called for each run, and must
    /// [create a fresh client](crate#writing-a-client) every time.
    ///
    /// # Errors
    ///
    /// Returns the first violation. Its scenario is shrunk first, meaning that it is simplified for
    /// as long as the client still violates the same property. Also returns an error if `seeds` is
    /// empty, or if an option is outside its [limits](crate#limits).
    pub fn check<C>(
        &self,
        seeds: impl IntoIterator<Item = u64>,
        new_client: impl Fn(Cluster) -> C + Sync,
    ) -> Result<Summary, CheckError>
    where
        C: AsyncFn(Call) -> bool + 'static,
    {
        let new_client = |cluster| runner::boxed(new_client(cluster));
        let mut summary = Summary::default();

        for seed in seeds {
            let report = Report::new(self.scenario(seed)?, &new_client)?;
            let violation = report.violations().next().copied();
            if let Some(check) = violation {
                let simplest = shrink::shrink(report, check.property, self, &new_client);
                return Err(CheckError::Violation(Box::new(simplest)));
            }
            summary.add(&report);
        }

        if summary.scenarios() == 0 { Err(no_seeds().into()) } else { Ok(summary) }
    }

    /// Like [`check`](Self::check), but runs all the seeds, and counts violations in the
    /// [`Summary`] instead of returning an error.
    ///
    /// # Errors
    ///
    /// Returns an error if `seeds` is empty, or if an option is outside its [limits](crate#limits).
    pub fn run<C>(
        &self,
        seeds: impl IntoIterator<Item = u64>,
        new_client: impl Fn(Cluster) -> C + Sync,
    ) -> Result<Summary, ConfigError>
    where
        C: AsyncFn(Call) -> bool + 'static,
    {
        let reports = seeds.into_iter().map(|seed| self.scenario(seed)?.run(&new_client));
        let summary: Summary = reports.collect::<Result<_, _>>()?;
        if summary.scenarios() == 0 { Err(no_seeds()) } else { Ok(summary) }
    }

    /// Runs two clients through the same seeds, such as your current configuration and a proposed
    /// change.
    ///
    /// A violation does not cause an error here; the [`Comparison`] counts each client's violations
    /// instead. See its page for an example.
    ///
    /// # Errors
    ///
    /// Returns an error if `seeds` is empty, or if an option is outside its [limits](crate#limits).
    pub fn compare<C, P>(
        &self,
        seeds: impl IntoIterator<Item = u64>,
        current: impl Fn(Cluster) -> C + Sync,
        proposed: impl Fn(Cluster) -> P + Sync,
    ) -> Result<Comparison, ConfigError>
    where
        C: AsyncFn(Call) -> bool + 'static,
        P: AsyncFn(Call) -> bool + 'static,
    {
        let mut seeds = seeds.into_iter();
        let first = seeds.next().ok_or_else(no_seeds)?;
        let mut comparison = self.scenario(first)?.compare(&current, &proposed)?;

        for seed in seeds {
            let scenario = self.scenario(seed)?;
            comparison.add(scenario.run(&current)?, scenario.run(&proposed)?);
        }
        Ok(comparison)
    }

    /// Returns the scenario that `seed` generates. To replay it, call [`Scenario::run`].
    ///
    /// # Errors
    ///
    /// Returns an error if an option is outside its [limits](crate#limits).
    pub fn scenario(&self, seed: u64) -> Result<Scenario, ConfigError> {
        self.validate()?;

        let mut scenario = generator::draw(self, seed);
        self.impose_on(&mut scenario);
        ingredient::add_all(self, &mut scenario);
        scenario.validate()?;
        Ok(scenario)
    }

    /// Returns the share of the seeds that have this ingredient.
    pub(crate) fn share_of(&self, ingredient: Ingredient) -> f64 {
        self.ingredients.get(&ingredient).copied().unwrap_or(0.0)
    }

    pub(crate) fn mean_service_time(&self) -> Option<Duration> {
        self.latency.map(Latency::mean).or(self.service_time)
    }

    /// Applies the user's options, overriding what the generator, an ingredient, or shrinking has
    /// chosen. Some options, such as `rate`, are applied by the generator instead.
    pub(crate) fn impose_on(&self, scenario: &mut Scenario) {
        let distribution = self.latency.map(Latency::distribution).or(self.distribution);
        scenario.distribution = distribution.unwrap_or(scenario.distribution);
        // If the user has set latency percentiles, keep all servers equally fast, because faster
        // servers would shift those percentiles.
        scenario.unequal_speeds &= self.latency.is_none();

        scenario.queue = self.queue.or(scenario.queue);
        scenario.retry_after = self.retry_after.unwrap_or(scenario.retry_after);
        scenario.finish_canceled = self.finish_canceled.unwrap_or(scenario.finish_canceled);
        scenario.rate_limit = self.rate_limit.or(scenario.rate_limit);

        scenario.processes = self.processes.unwrap_or(scenario.processes);
        scenario.worker_pool = self.worker_pool.or(scenario.worker_pool);
        scenario.cache = self.cache.unwrap_or(scenario.cache);
        scenario.patience = self.patience.or(scenario.patience);
        scenario.deadline = self.deadline;

        for fault in &mut scenario.faults {
            fault.kind = self.fault.unwrap_or(fault.kind);
        }
    }

    /// Checks the options that the generator needs. `Scenario::validate` checks the others.
    fn validate(&self) -> Result<(), ConfigError> {
        const VALID: Result<(), ConfigError> = Ok(());

        self.servers.map_or(VALID, |count| within("servers", count, limits::SERVERS))?;
        self.rate.map_or(VALID, |rate| within("rate", rate, limits::RATE))?;
        self.utilization
            .map_or(VALID, |share| within("utilization", share, limits::UTILIZATION))?;
        self.service_time.map_or(VALID, |time| within("service_time", time, limits::SHORT_TIME))?;
        self.timeout.map_or(VALID, |time| within("timeout", time, limits::TIMEOUT))?;
        self.patience.map_or(VALID, |time| within("patience", time, limits::SHORT_TIME))?;
        self.latency.map_or(VALID, |latency| self.validate_latency(latency))?;
        self.validate_time_to_answer()?;

        self.calls.as_deref().map_or(VALID, limits::check_mix)?;
        self.fault.map_or(VALID, limits::check_fault_kind)?;
        self.ingredients.values().try_for_each(|&share| within("ingredient", share, 0.0..=1.0))
    }

    fn validate_latency(&self, latency: Latency) -> Result<(), ConfigError> {
        if self.service_time.is_some() || self.distribution.is_some() {
            let expected = "either latency, or service_time and distribution";
            return Err(ConfigError::new("latency", format!("p50 {:?}", latency.p50), expected));
        }

        part_within("latency", "p50", latency.p50, limits::SHORT_TIME)?;
        part_within("latency", "p99", latency.p99, latency.p50..=*limits::SHORT_TIME.end())?;
        limits::check_distribution(latency.distribution())
    }

    /// Checks that the user's typical service time is below the time limits that the user has set.
    /// Otherwise, the baseline would fail many calls even without a fault, and comparing a client
    /// with it would say little.
    fn validate_time_to_answer(&self) -> Result<(), ConfigError> {
        let (option, time) = match (self.latency, self.service_time) {
            (Some(latency), _) => ("latency", latency.p50),
            (None, Some(mean)) => ("service_time", mean),
            (None, None) => return Ok(()),
        };

        for (name, limit) in
            [("timeout", self.timeout), ("patience", self.patience), ("deadline", self.deadline)]
        {
            if let Some(limit) = limit.filter(|&limit| time >= limit) {
                let expected = format!("less than the {name} of {limit:?}");
                return Err(ConfigError::new(option, format!("{time:?}"), expected));
            }
        }
        Ok(())
    }
}

fn no_seeds() -> ConfigError {
    ConfigError::new("seeds", "[]", "at least one seed")
}
