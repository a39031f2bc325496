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

/// A seed then has about two ingredients.
const USUAL_SHARE: f64 = 1.0 / 6.0;

/// A search for outages that your client handles badly.
///
/// State the facts that you know about your dependency. Each seed [draws all
/// others](crate#what-a-seed-draws).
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
/// With the feature `serde`, you can read it from a file. The keys are the names of the methods,
/// except that `ingredients` is a table of shares.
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
    /// Creates a simulation in which the seed chooses everything. It has no optional
    /// [`Ingredient`].
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the number of servers.
    pub fn servers(self, count: usize) -> Self {
        Self { servers: Some(count), ..self }
    }

    /// Sets the mean number of calls per second, of all processes together.
    pub fn rate(self, per_second: f64) -> Self {
        Self { rate: Some(per_second), ..self }
    }

    /// Sets the share of the workers that are busy without a fault, such as 0.5.
    ///
    /// The utilization of a scenario can be lower, because a server has a whole number of workers.
    pub fn utilization(self, share: f64) -> Self {
        Self { utilization: Some(share), ..self }
    }

    /// Sets the mean time for which a call occupies a worker, which is its latency without
    /// queueing.
    ///
    /// Also set a longer [`timeout`](Self::timeout). A seed can choose one as short as 250 ms, and
    /// a scenario in which most calls time out without a fault tests little.
    pub fn service_time(self, mean: Duration) -> Self {
        Self { service_time: Some(mean), ..self }
    }

    /// Sets how service times vary.
    pub fn distribution(self, distribution: Distribution) -> Self {
        Self { distribution: Some(distribution), ..self }
    }

    /// Sets the median and the 99th percentile of the latency. Queueing adds to them, so measure
    /// them at a low load.
    ///
    /// Use it in place of [`service_time`](Self::service_time) and
    /// [`distribution`](Self::distribution), and also set the [`timeout`](Self::timeout). In a
    /// file, write `latency = { p50 = "20ms", p99 = "300ms" }`.
    pub fn latency(self, p50: Duration, p99: Duration) -> Self {
        Self { latency: Some(Latency { p50, p99 }), ..self }
    }

    /// Bounds the queue of a server with weight 1. A server with a full queue answers with status
    /// 503 (load shedding).
    ///
    /// For servers that never shed load, pass 1,000,000.
    pub fn queue(self, places: usize) -> Self {
        Self { queue: Some(places), ..self }
    }

    /// Sets whether the response of a server with a full queue has the header `Retry-After: 1`.
    pub fn retry_after(self, enabled: bool) -> Self {
        Self { retry_after: Some(enabled), ..self }
    }

    /// Sets whether servers still execute a call that the client has canceled, as most databases
    /// do.
    pub fn finish_canceled(self, enabled: bool) -> Self {
        Self { finish_canceled: Some(enabled), ..self }
    }

    /// Gives the service a quota, in calls per second. See [`Scenario::rate_limit`].
    ///
    /// Also set the [`rate`](Self::rate), or a seed can choose one far above the quota.
    #[doc(alias = "quota")]
    pub fn rate_limit(self, published: u32, granted: u32) -> Self {
        Self { rate_limit: Some(Quota { published, granted }), ..self }
    }

    /// Sets the number of client processes. The default is 1. See [`Scenario::processes`].
    pub fn processes(self, count: u32) -> Self {
        Self { processes: Some(count), ..self }
    }

    /// Sends the calls from a pool of workers, as a batch does. See [`Scenario::worker_pool`].
    pub fn worker_pool(self, workers: usize) -> Self {
        Self { worker_pool: Some(workers), ..self }
    }

    /// Sets whether your client has a cache. See [`Scenario::cache`].
    pub fn cache(self, enabled: bool) -> Self {
        Self { cache: Some(enabled), ..self }
    }

    /// Makes good callers cancel each call that takes longer than `time`.
    pub fn patience(self, time: Duration) -> Self {
        Self { patience: Some(time), ..self }
    }

    /// Sets the caller's deadline: a success that takes longer counts as a failure.
    ///
    /// The default is ten times the timeout. It does not apply to a worker pool. See
    /// [`Scenario::deadline`].
    pub fn deadline(self, time: Duration) -> Self {
        Self { deadline: Some(time), ..self }
    }

    /// Sets the timeout that your client has for one attempt. The baseline uses it, too.
    ///
    /// Without this option, your client must take its timeout from [`Cluster::timeout`].
    pub fn timeout(self, time: Duration) -> Self {
        Self { timeout: Some(time), ..self }
    }

    /// Sets the kinds of calls. Each entry is equally likely, so repeat a kind to make it more
    /// frequent.
    pub fn calls(self, mix: impl IntoIterator<Item = CallKind>) -> Self {
        Self { calls: Some(mix.into_iter().collect()), ..self }
    }

    /// Plays only this kind of fault, and no noisy neighbor. The seed still chooses the servers and
    /// the times.
    pub fn fault(self, kind: FaultKind) -> Self {
        Self { fault: Some(kind), ..self }
    }

    /// Adds an ingredient to this share of the seeds. With 1.0, it is a fact that shrinking keeps.
    ///
    /// An ingredient never changes a fact that you have stated.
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

    /// Plays the scenario of each seed, and stops at the first violation. If there is none, returns
    /// a [`Summary`], which shows whether your client also does better than the baseline.
    ///
    /// `new_client` must [create a new client](crate#writing-a-client) each time.
    ///
    /// # Errors
    ///
    /// Returns the first violation after shrinking: its scenario is simplified for as long as it
    /// violates the same property. Also returns an error if `seeds` is empty, or if an option is
    /// outside its [limits](crate#limits).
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

    /// Like [`check`](Self::check), but plays all seeds, and only counts the violations.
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

    /// Plays the same seeds with two clients, such as today's configuration and a proposed one.
    ///
    /// A violation is not an error here. The [`Comparison`] counts those of both clients, and has
    /// an example.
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

    /// Returns the scenario of a seed. To replay it, call [`Scenario::run`].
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

    /// Sets the stated facts that the generator, an ingredient, or shrinking may have replaced.
    pub(crate) fn impose_on(&self, scenario: &mut Scenario) {
        let distribution = self.latency.map(Latency::distribution).or(self.distribution);
        scenario.distribution = distribution.unwrap_or(scenario.distribution);
        // Faster servers would shift the percentiles.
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

    /// Checks the options that the generator computes with. The scenario checks the others.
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

    /// If the baseline fails without a fault, a client that fails all calls would pass.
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
