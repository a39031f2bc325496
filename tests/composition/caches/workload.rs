//! Generates the scenario for a seed, and the keys that its calls ask for, and plays it. The tests
//! of the gateway's response cache use this file, too.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::{spawn_local, yield_now};
use tokio::time::timeout;
use voussoir_core::internal::Random;
use voussoir_sim::{
    Call, CallKind, Check, Cluster, FaultKind, Ingredient, Property, Scenario, Simulation,
};

/// How long stale values stay usable in `Mode::StaleIfError`. Many of the simulated faults last
/// longer than this.
pub(super) const STALE_TIME: Duration = Duration::from_secs(30);

/// How the calls choose their keys, and how the cache is configured.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    seed: u64,
    /// The number of keys that are read repeatedly. Lower keys are more popular.
    hot_keys: u32,
    /// The share of the calls that ask for a key that no other call uses.
    cold_share: f64,
    /// Among the reads of the most popular key, the share that directly follow an impatient caller.
    /// An impatient caller asks for the same key and cancels early.
    impatient_share: f64,
    impatience: Duration,
    pub(super) ttl: Duration,
    pub(super) mode: Mode,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Mode {
    Plain,
    /// The cache reloads values in the background, with `refresh_ahead` or
    /// `stale-while-revalidate`.
    Refresh,
    StaleIfError,
}

impl Workload {
    pub(super) fn key(&self, call: Call) -> u64 {
        let mut random = self.random(call);
        if !matches!(call.kind(), CallKind::Get | CallKind::Post) {
            // All other calls come from a noisy neighbor, and ask for the same broken page.
            u64::MAX
        } else if random.fraction() < self.cold_share {
            u64::from(self.hot_keys) + call.key()
        } else {
            // Choose a hot key by Zipf's law, so that keys 1 to 10 are about as likely as keys 10
            // to 100.
            whole(log_uniform(&mut random, 1.0, f64::from(self.hot_keys + 1))) as u64 - 1
        }
    }

    /// Returns whether to make an extra call just before `call`, which asks for the same key and
    /// cancels early. The simulator's baseline run, which the cache is compared with, does not get
    /// these extra calls.
    fn follows_impatient_caller(&self, call: Call) -> bool {
        let mut random = Random::seeded(self.random(call).next_u64());
        call.kind() == CallKind::Get
            && self.key(call) == 0
            && random.fraction() < self.impatient_share
    }

    fn random(&self, call: Call) -> Random {
        Random::seeded(Random::seeded((self.seed << 32) | call.key()).next_u64())
    }
}

/// Asserts that at most 1% of the seeds violate a property.
///
/// Also prints the excused seeds, which exceed a limit but do not count as violations. In those
/// simulations, the database keeps working on canceled queries, and the service fails at least as
/// often without a cache.
pub(super) fn simulate<C>(seeds: Range<u64>, new_client: fn(Workload, Cluster) -> C)
where
    C: AsyncFn(Call) -> bool + 'static,
{
    let mut violations = Vec::new();
    let mut excused = Vec::new();

    for seed in seeds.clone() {
        let (workload, scenario) = draw(seed);
        let others =
            Property::ALL.iter().filter(|it| !matches!(it, Property::NoHarm | Property::Recovery));
        let scenario = others.fold(scenario, |scenario, &property| scenario.allow(property));
        let report = scenario.run(|database| new_client(workload, database)).unwrap();

        if report.checks().iter().any(|check| check.found > check.allowed) {
            println!("{report}\n{workload:?}\n");
            let is_violation = report.checks().iter().any(Check::is_violation);
            if is_violation { &mut violations } else { &mut excused }.push(seed);
        }
    }

    println!("seeds {seeds:?}: violations {violations:?}, excused {excused:?}");
    assert!(100 * violations.len() <= seeds.count(), "violations in the seeds {violations:?}");
}

/// Wraps a service in a timeout. Before some calls, which the workload picks, it also makes an
/// extra call for the same key that gives up after `workload.impatience`.
pub(super) fn with_callers(
    workload: Workload,
    time: Duration,
    service: impl AsyncFn(Call) -> bool + 'static,
) -> impl AsyncFn(Call) -> bool {
    let service = Rc::new(service);
    async move |call| {
        if workload.follows_impatient_caller(call) {
            let service = Rc::clone(&service);
            spawn_local(async move { timeout(workload.impatience, service(call)).await });
            yield_now().await;
        }
        timeout(time, service(call)).await == Ok(true)
    }
}

fn draw(seed: u64) -> (Workload, Scenario) {
    let random = &mut Random::seeded(Random::seeded(!seed).next_u64());

    let (least, most) = one_of(random, &[(0.2, 3.0), (3.0, 30.0), (30.0, 300.0), (30.0, 300.0)]);
    let rate = log_uniform(random, least, most);
    let longest = if rate < 30.0 { 10.0 } else { 5.0 };
    let timeout = Duration::from_secs_f64(one_of(random, &[0.25, 1.0, 1.0, longest, longest]));
    let service_time =
        timeout.min(Duration::from_millis(2500)).mul_f64(log_uniform(random, 0.02, 0.2));
    let calls_per_write = one_of(random, &[0, 0, 50, 5]);

    let workload = Workload {
        seed,
        hot_keys: one_of(random, &[1, 1, 20, 20, 1000]),
        cold_share: one_of(random, &[0.0, 0.0, 0.05, 0.5]),
        impatient_share: one_of(random, &[0.0, 0.0, 0.0, 0.9]),
        impatience: service_time.mul_f64(log_uniform(random, 0.1, 1.0)),
        ttl: Duration::from_secs(one_of(random, &[1, 2, 10, 60, 600])),
        mode: one_of(random, &[Mode::Plain, Mode::Plain, Mode::Refresh, Mode::StaleIfError]),
    };

    // In half of the scenarios, give the database only enough capacity for the cache misses, but at
    // least enough for an eighth of all calls.
    let write_share = if calls_per_write == 0 { 0.0 } else { 1.0 / calls_per_write as f64 };
    let expiries = f64::from(workload.hot_keys) / workload.ttl.as_secs_f64();
    let misses = rate * (workload.cold_share + 2.0 * write_share) + expiries;
    let queries = one_of(random, &[rate, misses.clamp(rate / 8.0, rate)]);
    let utilization = 0.1 + 0.7 * random.fraction();
    let servers = one_of(random, &[1, 1, 1, 2, 3]);
    let workers = queries * service_time.as_secs_f64() / utilization / servers as f64;

    let mut calls = vec![CallKind::Get; calls_per_write.max(1)];
    if calls_per_write > 0 {
        calls[0] = CallKind::Post;
    }

    let simulation = Simulation::new()
        .servers(servers)
        .rate(rate)
        .timeout(timeout)
        .service_time(service_time)
        .utilization(utilization)
        .calls(calls)
        .ingredient(Ingredient::StartInOutage, 0.2)
        .ingredient(Ingredient::ShortPatience, 0.2)
        .ingredient(Ingredient::SlowStart, 0.1);

    // Faults that keep a fetch waiting matter most for a cache, so choose them more often than
    // other simulations do.
    let slow = FaultKind::Slow { factor: log_uniform(random, 2.0, 30.0) };
    let fault = one_of(
        random,
        &[None, None, None, Some(FaultKind::Pause), Some(FaultKind::Hang), Some(slow)],
    );
    let simulation = fault.into_iter().fold(simulation, Simulation::fault);

    (workload, simulation.scenario(seed).unwrap().workers(whole(workers) + 1).cache(true))
}

pub(super) fn one_of<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below_u64(choices.len() as u64) as usize]
}

fn log_uniform(random: &mut Random, low: f64, high: f64) -> f64 {
    low * (high / low).powf(random.fraction())
}

#[expect(clippy::cast_sign_loss, reason = "the numbers are positive")]
fn whole(number: f64) -> usize {
    number as usize
}
