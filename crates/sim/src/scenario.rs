//! One outage as plain data, so that it can be printed, shrunk, and played with several clients.
//!
//! `fault`, `membership`, and `neighbor` define the parts of a scenario. `generator` draws a
//! scenario from a seed, and `ingredient` adds the optional parts. `validate` checks a scenario
//! against the `limits`, and `text` prints it.

pub(crate) mod fault;
pub(crate) mod generator;
pub(crate) mod ingredient;
pub(crate) mod limits;
pub(crate) mod membership;
pub(crate) mod neighbor;
mod text;
mod validate;

use std::collections::BTreeSet;
use std::time::Duration;

use voussoir_core::ConfigError;

use self::fault::Fault;
use self::membership::{Change, ChangeKind};
use self::neighbor::Neighbor;
use crate::error::CheckError;
use crate::judge::property::Property;
use crate::model::bulkhead::ServerBulkhead;
use crate::model::call::{Call, CallKind};
use crate::model::cluster::Cluster;
use crate::model::runner;
use crate::random::{Distribution, Latency};
use crate::report::Report;
use crate::report::comparison::Comparison;
use crate::report::summary::Summary;
use crate::time::Period;

/// The callers' default deadline, as a multiple of the attempt timeout. It leaves time for several
/// attempts and their backoff.
const DEADLINE_TIMEOUTS: u32 = 10;

/// One outage: the servers, the traffic, and what goes wrong.
///
/// You can write a scenario by hand, or generate one from a seed with
/// [`Simulation::scenario`](crate::Simulation::scenario). The [crate page](crate#defaults) lists
/// the default for each option.
///
/// ```
/// use std::time::Duration;
/// use voussoir_sim::{Fault, FaultKind, Scenario};
///
/// // One of three servers is down for 30 s.
/// let time = Duration::from_secs(10)..Duration::from_secs(40);
/// let outage = Scenario::new().servers(3).fault(Fault::new(FaultKind::Down, time).on(0..1));
///
/// // This client makes one attempt, so a third of its calls fail during the outage.
/// let report = outage.run(|cluster| async move |call| cluster.call(call).await.is_ok())?;
/// assert!(report.client().failed > 900);
/// println!("{report}");
/// # Ok::<(), voussoir_sim::ConfigError>(())
/// ```
///
/// A seed may generate a different scenario in another version of this crate. To keep a scenario as
/// a regression test, write it out by hand, or save it to a file with the `serde` feature.
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[must_use = "a scenario is played by `run` or `check`"]
#[expect(clippy::struct_excessive_bools, reason = "they are independent options")]
pub struct Scenario {
    pub(crate) seed: u64,

    pub(crate) servers: usize,
    pub(crate) workers: usize,
    pub(crate) queue: Option<usize>,
    pub(crate) bulkhead: Option<ServerBulkhead>,
    pub(crate) retry_after: bool,
    pub(crate) finish_canceled: bool,
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub(crate) service_time: Duration,
    pub(crate) distribution: Distribution,
    pub(crate) unequal_speeds: bool,
    pub(crate) rate_limit: Option<Quota>,

    pub(crate) weights: Vec<u32>,
    pub(crate) standby: BTreeSet<usize>,
    pub(crate) remote: BTreeSet<usize>,
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub(crate) remote_latency: Duration,
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub(crate) warm_up: Duration,
    /// Sorted by time.
    pub(crate) changes: Vec<Change>,
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration::optional"))]
    pub(crate) announce_every: Option<Duration>,

    pub(crate) rate: f64,
    pub(crate) processes: u32,
    pub(crate) worker_pool: Option<usize>,
    pub(crate) calls: Vec<CallKind>,
    pub(crate) grpc: bool,
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub(crate) timeout: Duration,
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration::optional"))]
    pub(crate) patience: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration::optional"))]
    pub(crate) deadline: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub(crate) client_start: Duration,
    pub(crate) cache: bool,

    pub(crate) faults: Vec<Fault>,
    pub(crate) neighbor: Option<Neighbor>,
    /// A period that counts as part of the outage even if no fault is active. It keeps the scenario
    /// about as long when faults are removed, as in shrinking.
    pub(crate) trouble: Option<Period>,
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub(crate) observe_for: Duration,
    pub(crate) allow: BTreeSet<Property>,
}

/// The rate limit of a service, in calls per second.
#[derive(Clone, Copy, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
pub(crate) struct Quota {
    pub(crate) published: u32,
    pub(crate) granted: u32,
}

impl Default for Scenario {
    fn default() -> Self {
        Self {
            seed: 0,
            servers: 1,
            workers: 10,
            queue: None,
            bulkhead: None,
            retry_after: false,
            finish_canceled: false,
            service_time: Duration::from_millis(50),
            distribution: Distribution::Uniform,
            unequal_speeds: false,
            rate_limit: None,
            weights: Vec::new(),
            standby: BTreeSet::new(),
            remote: BTreeSet::new(),
            remote_latency: Duration::from_millis(2),
            warm_up: Duration::ZERO,
            changes: Vec::new(),
            announce_every: None,
            rate: 100.0,
            processes: 1,
            worker_pool: None,
            calls: vec![CallKind::Get],
            grpc: false,
            timeout: Duration::from_secs(1),
            patience: None,
            deadline: None,
            client_start: Duration::ZERO,
            cache: false,
            faults: Vec::new(),
            neighbor: None,
            trouble: None,
            observe_for: Duration::from_secs(20),
            allow: BTreeSet::new(),
        }
    }
}

/// # Servers and traffic
impl Scenario {
    /// Creates a scenario without a fault: one server that is half busy with 100 reads per second.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the seed that determines when calls arrive, how long they take, and which random
    /// choices voussoir's types make.
    pub fn seed(self, seed: u64) -> Self {
        Self { seed, ..self }
    }

    /// Sets the number of servers at the start of the scenario. Their [ids](crate::Server::id)
    /// count up from 0.
    pub fn servers(self, count: usize) -> Self {
        Self { servers: count, ..self }
    }

    /// Sets how many calls each server can execute concurrently. Further calls wait in the server's
    /// queue. If servers have [weights](Self::weights), `count` is multiplied by each server's
    /// weight.
    pub fn workers(self, count: usize) -> Self {
        Self { workers: count, ..self }
    }

    /// Sets how many calls can wait in a server's queue. When its queue is full, a server answers
    /// with status 503 (load shedding). If servers have [weights](Self::weights), `places` is
    /// multiplied by each server's weight.
    pub fn queue(self, places: usize) -> Self {
        Self { queue: Some(places), ..self }
    }

    /// Puts a bulkhead in front of each server's workers.
    pub fn bulkhead(self, kind: ServerBulkhead) -> Self {
        Self { bulkhead: Some(kind), ..self }
    }

    /// Sets whether a server with a full queue adds `Retry-After: 1` to its 503 responses.
    pub fn retry_after(self, enabled: bool) -> Self {
        Self { retry_after: enabled, ..self }
    }

    /// Sets whether servers still execute a call that the client has canceled, as most databases
    /// do.
    pub fn finish_canceled(self, enabled: bool) -> Self {
        Self { finish_canceled: enabled, ..self }
    }

    /// Sets the mean time that a server's worker spends on a call, which is the call's latency
    /// without any queueing.
    pub fn service_time(self, mean: Duration) -> Self {
        Self { service_time: mean, ..self }
    }

    /// Sets how service times vary.
    pub fn distribution(self, distribution: Distribution) -> Self {
        Self { distribution, ..self }
    }

    /// Sets the [`service_time`](Self::service_time) and its [`distribution`](Self::distribution)
    /// from the median and the 99th percentile of the service's latency. The simulator adds
    /// queueing time on top, so use numbers that you measured at low load.
    pub fn latency(self, p50: Duration, p99: Duration) -> Self {
        let latency = Latency { p50, p99 };
        self.service_time(latency.mean()).distribution(latency.distribution())
    }

    /// Sets whether the servers with odd ids are three times as fast as the others. The client is
    /// not told which servers are faster.
    pub fn unequal_speeds(self, enabled: bool) -> Self {
        Self { unequal_speeds: enabled, ..self }
    }

    /// Gives the service a rate limit, in calls per second for all servers together.
    ///
    /// The client can read the `published` limit from [`Cluster::rate_limit`], but the servers
    /// enforce the `granted` limit. They allow `granted` calls per second, with bursts of up to one
    /// second's worth, and answer the excess with status 429 and `Retry-After: 1`. Make `granted`
    /// lower than `published` to model, for example, another program that uses part of the same
    /// quota.
    pub fn rate_limit(self, published: u32, granted: u32) -> Self {
        Self { rate_limit: Some(Quota { published, granted }), ..self }
    }

    /// Sets the mean number of calls per second. Calls arrive at random times, regardless of what
    /// happens to earlier calls (an open-loop load).
    pub fn rate(self, per_second: f64) -> Self {
        Self { rate: per_second, ..self }
    }

    /// Sets the number of client processes. Each process has its own instance of your client, and
    /// each call goes to a random process.
    ///
    /// The [`rate`](Self::rate) is the total for all processes. Each process has to notice a fault
    /// on its own, so some [properties](crate#properties) are more lenient when there are more
    /// processes.
    #[doc(alias = "replicas", alias = "instances")]
    pub fn processes(self, count: u32) -> Self {
        Self { processes: count, ..self }
    }

    /// Sends the calls from a fixed pool of workers, each of which waits for one call to finish
    /// before it starts the next (a closed-loop load). The noisy neighbor does not use the pool.
    ///
    /// Jobs then arrive in a queue at the given [`rate`](Self::rate), and you can use a
    /// [spike](crate::FaultKind::Spike) to model a batch of jobs. If your client fails fast, a
    /// worker moves on to the next job sooner. A call's start time and latency are measured from
    /// the moment that a worker picks it up.
    pub fn worker_pool(self, workers: usize) -> Self {
        Self { worker_pool: Some(workers), ..self }
    }

    /// Returns whether the calls come from a [`worker_pool`](Self::worker_pool).
    pub fn has_worker_pool(&self) -> bool {
        self.worker_pool.is_some()
    }

    /// Sets the kinds of calls that callers send. Each entry in `mix` is equally likely, so repeat
    /// a kind to make it more frequent.
    pub fn calls(self, mix: impl IntoIterator<Item = CallKind>) -> Self {
        Self { calls: mix.into_iter().collect(), ..self }
    }

    /// Sets whether [`Call::send`] uses gRPC.
    pub fn grpc(self, enabled: bool) -> Self {
        Self { grpc: enabled, ..self }
    }

    /// Tells the simulator which timeout your client uses for one attempt. The baseline uses the
    /// same timeout.
    pub fn timeout(self, time: Duration) -> Self {
        Self { timeout: time, ..self }
    }

    /// Makes callers give up and cancel any call that takes longer than `time`. This does not apply
    /// to the noisy neighbor.
    pub fn patience(self, time: Duration) -> Self {
        Self { patience: Some(time), ..self }
    }

    /// Sets the caller's deadline: a call that succeeds after this time counts as a failure. Pass
    /// `Duration::MAX` for no deadline.
    ///
    /// The default is ten times the [`timeout`](Self::timeout), or the [`patience`](Self::patience)
    /// if that is longer. Unlike `patience`, the deadline does not cancel a call; it only changes
    /// how the call is counted. The deadline does not apply to a
    /// [`worker_pool`](Self::worker_pool), because nobody is waiting for an individual call in a
    /// batch job.
    pub fn deadline(self, time: Duration) -> Self {
        Self { deadline: Some(time), ..self }
    }

    /// Delays the creation of the client until this time, for example to start it in the middle of
    /// a fault. No calls are made before then.
    pub fn client_start(self, at: Duration) -> Self {
        Self { client_start: at, ..self }
    }

    /// Sets whether your client has a cache. If so, a call may succeed even though no server has
    /// served it.
    ///
    /// The baseline still has no cache, and `NoHarm` no longer allows a [grace
    /// period](crate#exceptions) after a fault. Simulated calls carry no data, so derive your cache
    /// keys from [`Call::key`].
    pub fn cache(self, enabled: bool) -> Self {
        Self { cache: enabled, ..self }
    }
}

/// # Weights, zones, and membership
impl Scenario {
    /// Sets the servers' weights, in the order of their ids. Any remaining servers have weight 1.
    ///
    /// A server's number of workers and the size of its queue are proportional to its weight.
    pub fn weights(self, weights: impl IntoIterator<Item = u32>) -> Self {
        Self { weights: weights.into_iter().collect(), ..self }
    }

    /// Makes the servers with these ids standbys. A standby has a lower
    /// [priority](crate::Server::priority), and should only get calls when no primary server works.
    /// The baseline never fails over to a standby.
    pub fn standby(self, servers: impl IntoIterator<Item = usize>) -> Self {
        Self { standby: servers.into_iter().collect(), ..self }
    }

    /// Moves the servers with these ids to a [zone](crate::Server::zone) other than the client's.
    pub fn remote(self, servers: impl IntoIterator<Item = usize>) -> Self {
        Self { remote: servers.into_iter().collect(), ..self }
    }

    /// Sets the extra latency of a call to a remote server.
    pub fn remote_latency(self, time: Duration) -> Self {
        Self { remote_latency: time, ..self }
    }

    /// Makes servers slow for a while after they join or restart. A cold server's service time
    /// starts out three times as long as usual, and is back to normal after `time`.
    ///
    /// A server restarts at the end of a `Down`, `Hang`, or `Crash` fault.
    pub fn warm_up(self, time: Duration) -> Self {
        Self { warm_up: time, ..self }
    }

    /// Adds a server at the given time. `server` is its id, which must be the lowest id that has
    /// never been used.
    pub fn join(self, at: Duration, server: usize) -> Self {
        self.change(Change { at, server, kind: ChangeKind::Join })
    }

    /// Removes a server at the given time. The server finishes the calls that it already has, but
    /// refuses new connections.
    pub fn leave(self, at: Duration, server: usize) -> Self {
        self.change(Change { at, server, kind: ChangeKind::Leave })
    }

    /// Changes a server's weight at the given time. Its capacity changes accordingly.
    pub fn reweight(self, at: Duration, server: usize, weight: u32) -> Self {
        self.change(Change { at, server, kind: ChangeKind::Weight(weight) })
    }

    /// Announces all servers again at this interval, as service discovery does.
    pub fn announce_every(self, interval: Duration) -> Self {
        Self { announce_every: Some(interval), ..self }
    }

    fn change(mut self, change: Change) -> Self {
        let position = self.changes.partition_point(|earlier| earlier.at <= change.at);
        self.changes.insert(position, change);
        self
    }
}

/// # Faults and the verdict
impl Scenario {
    /// Adds a fault. Faults can overlap.
    pub fn fault(mut self, fault: Fault) -> Self {
        self.faults.push(fault);
        self
    }

    /// Sets the noisy neighbor.
    pub fn neighbor(self, neighbor: Neighbor) -> Self {
        Self { neighbor: Some(neighbor), ..self }
    }

    /// Sets how long the scenario keeps sending calls after the point at which the client should
    /// have [recovered](Property::Recovery).
    pub fn observe_for(self, time: Duration) -> Self {
        Self { observe_for: time, ..self }
    }

    /// Allows your client to violate `property`, by skipping its check. Use this for a property
    /// that your client is not meant to have.
    pub fn allow(mut self, property: Property) -> Self {
        self.allow.insert(property);
        self
    }

    /// Runs the scenario with your client and with the baseline, and checks the properties.
    ///
    /// A violation does not cause an error here, but shows up in the [`Report`]. `new_client` is
    /// called for each run, and must [create a fresh client](crate#writing-a-client) every time.
    ///
    /// # Errors
    ///
    /// Returns an error if an option is outside its [limits](crate#limits).
    pub fn run<C>(&self, new_client: impl Fn(Cluster) -> C + Sync) -> Result<Report, ConfigError>
    where
        C: AsyncFn(Call) -> bool + 'static,
    {
        Report::new(self.clone(), &|cluster| runner::boxed(new_client(cluster)))
    }

    /// Like [`run`](Self::run), but turns a violation into an error, for use in a test.
    ///
    /// # Errors
    ///
    /// Returns an error if the client violates a property, or if an option is outside its
    /// [limits](crate#limits).
    pub fn check<C>(&self, new_client: impl Fn(Cluster) -> C + Sync) -> Result<Summary, CheckError>
    where
        C: AsyncFn(Call) -> bool + 'static,
    {
        let report = self.run(new_client)?;
        if report.violations().next().is_some() {
            return Err(CheckError::Violation(Box::new(report)));
        }
        Ok(Summary::from_iter([report]))
    }

    /// Runs the scenario with two clients and compares them, like
    /// [`Simulation::compare`](crate::Simulation::compare).
    ///
    /// # Errors
    ///
    /// Returns an error if an option is outside its [limits](crate#limits).
    pub fn compare<C, P>(
        &self,
        current: impl Fn(Cluster) -> C + Sync,
        proposed: impl Fn(Cluster) -> P + Sync,
    ) -> Result<Comparison, ConfigError>
    where
        C: AsyncFn(Call) -> bool + 'static,
        P: AsyncFn(Call) -> bool + 'static,
    {
        Ok(Comparison::new(self.run(current)?, self.run(proposed)?))
    }
}

impl Scenario {
    /// Returns the period that covers all faults, the noisy neighbor, and the `trouble` field,
    /// extended until all servers have warmed up.
    pub(crate) fn trouble(&self) -> Period {
        let faults = self.faults.iter().map(|fault| fault.time);
        let neighbor = self.neighbor.map(|neighbor| neighbor.time);
        let periods = faults.chain(neighbor).chain(self.trouble);
        let mut trouble = periods.reduce(Period::cover).unwrap_or_default();

        if !self.warm_up.is_zero()
            && let Some(last) = self.cold_starts(|_| true).max()
        {
            trouble.end = trouble.end.max(last + self.warm_up);
        }
        trouble
    }

    /// Returns the time by which failures must be back at the level of a run without faults.
    pub(crate) fn recovered_at(&self) -> Duration {
        self.trouble().end + Duration::from_secs(12) + 3 * self.timeout
    }

    /// Returns the time at which new calls stop arriving.
    pub(crate) fn end(&self) -> Duration {
        self.recovered_at() + self.observe_for
    }

    /// Returns the highest latency at which a well-behaved caller's call still counts as a success.
    pub(crate) fn longest_success(&self) -> Duration {
        if self.worker_pool.is_some() {
            return Duration::MAX;
        }

        let default = (DEADLINE_TIMEOUTS * self.timeout).max(self.patience.unwrap_or_default());
        self.deadline.unwrap_or(default)
    }

    pub(crate) fn rate_per_process(&self) -> f64 {
        self.rate / f64::from(self.processes)
    }

    pub(crate) fn faults_at(&self, at: Duration) -> impl Iterator<Item = &Fault> {
        self.faults.iter().filter(move |fault| fault.time.contains(at))
    }

    /// Returns how busy servers with this total weight would be if they got all calls. This ignores
    /// that `unequal_speeds` makes some servers faster.
    pub(crate) fn utilization(&self, weight: f64) -> f64 {
        self.rate * self.service_time.as_secs_f64() / (self.workers as f64 * weight)
    }

    /// Returns the noisy neighbor if its calls are `Heavy`. No other neighbor occupies workers.
    pub(crate) fn heavy_neighbor(&self) -> Option<Neighbor> {
        self.neighbor.filter(|neighbor| neighbor.kind == CallKind::Heavy)
    }

    /// Returns the same scenario without faults and without the neighbor.
    pub(crate) fn calm(&self) -> Self {
        Self { faults: Vec::new(), neighbor: None, trouble: Some(self.trouble()), ..self.clone() }
    }
}
