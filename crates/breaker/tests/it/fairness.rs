//! Simulations in paused time that check how well a bulkhead protects clients from noisy neighbors.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use test_support::{cases, size};
use tokio::runtime::Builder;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use voussoir_breaker::{Bulkhead, BulkheadBuilder};
use voussoir_core::internal::Random;

use crate::common::{MS, SECOND};

/// A service with a pool of workers behind a bulkhead. The first group of clients behaves well.
#[derive(Clone, Debug)]
struct Scene {
    bulkhead: BulkheadBuilder,
    workers: usize,
    seconds: u32,
    groups: Vec<Group>,
}

/// A group of clients whose calls arrive at random, regardless of how their earlier calls went.
#[derive(Clone, Copy, Debug)]
struct Group {
    /// The number of distinct keys by which the bulkhead tells this group's clients apart, or 0 if
    /// the calls have no key.
    keys: u32,
    per_second: f64,
    /// The mean time for which a call needs a worker.
    work: Duration,
    /// The time for which a call holds its bulkhead permit before it needs a worker, as during a
    /// slow upload.
    upload: Duration,
    /// How long a caller waits for a bulkhead permit before it cancels the call.
    patience: Duration,
}

impl Group {
    /// Creates a group whose load would keep `workers` workers busy.
    fn new(keys: u32, workers: f64, work: Duration) -> Self {
        let per_second = workers / work.as_secs_f64();
        Self { keys, per_second, work, upload: Duration::ZERO, patience: 100 * SECOND }
    }

    fn uploads(keys: u32, per_second: f64, upload: Duration) -> Self {
        Self { per_second, upload, ..Self::new(keys, 1.0, 10 * MS) }
    }
}

#[derive(Debug)]
struct Answers {
    share: f64,
    median: Duration,
}

fn in_paused_time<F: Future>(future: F) -> F::Output {
    Builder::new_current_thread().enable_time().start_paused(true).build().unwrap().block_on(future)
}

fn exponential(random: &mut Random) -> f64 {
    -(1.0 - random.fraction()).ln()
}

impl Scene {
    /// Runs the scene, and returns the success rate and the median latency of the well-behaved
    /// clients.
    fn play(&self, seed: u64) -> Answers {
        in_paused_time(async {
            let bulkhead = self.bulkhead.clone().build();
            let workers = Arc::new(Semaphore::new(self.workers));
            let start = Instant::now();

            let mut good_calls = JoinSet::new();
            for Arrival { at, group, key, work } in self.arrivals(seed) {
                if start + at > Instant::now() {
                    sleep_until(start + at).await;
                }
                let clients = self.groups[group];
                let bulkhead = key.map_or(bulkhead.clone(), |key| bulkhead.for_key(&(group, key)));
                let call = call(bulkhead, Arc::clone(&workers), clients, work);
                if group == 0 {
                    good_calls.spawn(call);
                } else {
                    tokio::spawn(call);
                }
            }

            let calls = good_calls.join_all().await;
            let mut latencies: Vec<_> = calls.iter().flatten().copied().collect();
            latencies.sort();
            let median = latencies.get(latencies.len() / 2).copied().unwrap_or_default();
            Answers { share: latencies.len() as f64 / calls.len() as f64, median }
        })
    }

    fn arrivals(&self, seed: u64) -> Vec<Arrival> {
        let mut random = Random::seeded(seed);
        let mut arrivals = Vec::new();

        for (group, clients) in self.groups.iter().enumerate() {
            let mut now = 0.0;
            while now < f64::from(self.seconds) {
                let at = whole_millis(Duration::from_secs_f64(now));
                let key = (clients.keys > 0).then(|| random.below(clients.keys));
                let work = whole_millis(clients.work.mul_f64(0.5 + exponential(&mut random) / 2.0));
                arrivals.push(Arrival { at, group, key, work });
                now += exponential(&mut random) / clients.per_second;
            }
        }

        arrivals.sort_by_key(|arrival| arrival.at);
        arrivals
    }
}

struct Arrival {
    at: Duration,
    group: usize,
    key: Option<u32>,
    work: Duration,
}

/// Rounds to the resolution of tokio's timers.
fn whole_millis(time: Duration) -> Duration {
    Duration::from_millis((time + MS / 2).as_millis() as u64)
}

/// Makes one call, and returns its latency if it succeeded.
async fn call(
    bulkhead: Bulkhead,
    workers: Arc<Semaphore>,
    clients: Group,
    work: Duration,
) -> Option<Duration> {
    let start = Instant::now();
    let _permit = timeout(clients.patience, bulkhead.acquire_async()).await.ok()?.ok()?;
    if !clients.upload.is_zero() {
        sleep(clients.upload).await;
    }

    let _worker = workers.acquire().await.ok()?;
    sleep(work).await;
    Some(start.elapsed())
}

/// Returns a scenario with 8 workers, whose usual calls take 10 ms.
fn database(seconds: u32, groups: &[Group]) -> Scene {
    let bulkhead = Bulkhead::builder(16).queue(500, 500 * MS);
    Scene { bulkhead, workers: 8, seconds: seconds * size(1, 10), groups: groups.to_vec() }
}

/// Returns well-behaved clients that together keep the fraction `load` of the database's 8 workers
/// busy.
fn good(keys: u32, load: f64) -> Group {
    Group::new(keys, 8.0 * load, 10 * MS)
}

#[track_caller]
fn assert_answers(scene: &Scene, share: f64) {
    let answers = scene.play(1);
    assert!(answers.share >= share, "{answers:?} in {scene:?}");
}

#[test]
fn one_key_that_sends_three_times_the_capacity_barely_harms_other_keys() {
    assert_answers(&database(2, &[good(50, 0.5), Group::new(1, 24.0, 10 * MS)]), 0.97);
}

#[test]
fn eight_keys_with_costly_calls_barely_harm_other_keys() {
    assert_answers(&database(8, &[good(50, 0.5), Group::new(8, 24.0, 200 * MS)]), 0.97);
}

#[test]
fn costly_calls_crowd_out_cheap_ones_if_calls_have_no_fairness_key() {
    let answers = database(4, &[good(0, 0.5), Group::new(0, 24.0, 200 * MS)]).play(1);
    assert!(answers.share < 0.5, "{answers:?}");
}

#[test]
fn one_key_with_sixty_slow_uploads_barely_harms_other_keys() {
    for good_keys in [50, 1] {
        let uploads = Group::uploads(1, 10.0, 6 * SECOND);
        assert_answers(&database(8, &[good(good_keys, 0.3), uploads]), 0.97);
    }
}

#[test]
fn without_competing_keys_one_key_can_use_nine_tenths_of_the_workers() {
    assert_answers(&database(4, &[good(1, 0.9)]), 0.97);
}

/// An attacker who uses a new key for each call looks just like many new clients, so some harm is
/// unavoidable. The known keys must not starve, though.
#[test]
fn an_attacker_with_a_new_key_for_each_call_does_not_starve_returning_clients() {
    let scene = Scene {
        bulkhead: Bulkhead::builder(2).queue(500, 200 * MS),
        ..database(20, &[Group::new(20, 0.06, 10 * MS), Group::new(u32::MAX, 3.0, 10 * MS)])
    };
    assert_answers(&scene, 0.4);
}

#[test]
fn in_an_overload_a_newest_first_queue_cuts_latency_without_losing_throughput() {
    for keys in [0, 20] {
        let in_order = Scene {
            bulkhead: Bulkhead::builder(2).queue(500, 500 * MS),
            ..database(5, &[Group::new(keys, 4.0, 10 * MS)])
        };
        let newest_first =
            Scene { bulkhead: in_order.bulkhead.clone().newest_first(), ..in_order.clone() };

        let before = in_order.play(1);
        let after = newest_first.play(1);
        assert!(after.share > 0.95 * before.share, "{before:?} {after:?}");
        assert!(after.median < before.median / 3, "{before:?} {after:?}");
    }
}

/// Returns a random scene with attackers, and with good clients who use at most half of their fair
/// share.
fn draw_scene(seed: u64) -> Scene {
    let random = &mut Random::seeded(seed);
    let mut one_of = |values: &[u32]| values[random.below(values.len() as u32) as usize];

    let limit = one_of(&[1, 2, 3, 4, 8, 16, 50]);
    let good_keys = one_of(&[1, 3, 20]);
    let headroom = (limit / 5).max(1);
    let work = 10 * MS * limit;

    let (attack, fair_share, longest_turn) = if limit > 1 && one_of(&[0, 1, 1]) == 0 {
        // Each attacking key after the first takes one of the permits that the bulkhead keeps as
        // headroom, which leaves fewer for the good clients.
        let keys = one_of(&[1, headroom.div_ceil(2)]);
        let forever = Group::uploads(keys, 20.0, 100_000 * SECOND);
        (forever, f64::from(headroom + 1 - keys), work)
    } else {
        let keys = one_of(&[0, 1, 2, 8]);
        let cost = work * one_of(&[1, 5, 20]);
        let patience = one_of(&[3, 10_000]) * work;
        let flood = Group { patience, ..Group::new(keys, 3.0 * f64::from(limit), cost) };
        let share = f64::from(limit * good_keys) / f64::from(good_keys + keys.max(1));
        (flood, share, cost * keys.div_ceil(limit).max(1))
    };

    let good = Group::new(good_keys, fair_share / 2.0, work);
    let bulkhead =
        Bulkhead::builder(limit).queue(one_of(&[400, 2000]), 20 * work + 5 * longest_turn);
    Scene { bulkhead, workers: limit as usize, seconds: 5, groups: vec![good, attack] }
}

#[test]
fn random_attackers_barely_harm_clients_that_stay_within_their_share() {
    for seed in 0..cases(12, 300) {
        let scene = draw_scene(seed);
        let answers = scene.play(seed);
        assert!(answers.share >= 0.97, "seed {seed}: {answers:?} in {scene:?}");
    }
}

/// A client that always has work. It pauses for a moment after each call.
#[derive(Clone, Copy, Debug)]
struct Loop {
    key: Option<u8>,
    priority: u8,
    millis: u32,
    concurrency: u32,
}

/// Returns the milliseconds for which each client has held permits.
fn play_loops(limit: u32, clients: &[Loop], time: Duration) -> Vec<u64> {
    let held: Vec<_> = clients.iter().map(|_| Arc::new(AtomicU64::new(0))).collect();

    in_paused_time(async {
        let bulkhead = Bulkhead::builder(limit).queue(1000, Duration::MAX).build();
        for (client, held) in clients.iter().zip(&held) {
            let bulkhead = bulkhead.with_priority(client.priority);
            let bulkhead = client.key.map_or(bulkhead.clone(), |key| bulkhead.for_key(&key));
            for _ in 0..client.concurrency {
                tokio::spawn(repeat(bulkhead.clone(), client.millis, Arc::clone(held)));
            }
        }
        sleep(time).await;
    });
    held.iter().map(|millis| millis.load(Ordering::Relaxed)).collect()
}

async fn repeat(bulkhead: Bulkhead, millis: u32, held: Arc<AtomicU64>) {
    while let Ok(permit) = bulkhead.acquire_async().await {
        sleep(millis * MS).await;
        held.fetch_add(millis.into(), Ordering::Relaxed);
        drop(permit);
        sleep(MS).await;
    }
}

#[test]
fn busy_keys_get_about_equal_shares_of_bulkhead_time() {
    for limit in [1, 3, 16] {
        let busy = |key, millis: u32| Loop {
            key,
            priority: 1,
            millis: millis * limit,
            concurrency: limit + 1,
        };
        let cheap = busy(Some(0), 10);
        let costly = busy(Some(1), 200);
        let urgent = Loop { priority: 0, concurrency: limit / 2, ..busy(Some(2), 50) };
        // This key makes one call at a time, so between two calls it has neither a permit nor a
        // place in the queue.
        let returning = Loop { concurrency: 1, ..costly };

        let mut scenes =
            vec![vec![cheap, costly], vec![cheap, busy(None, 100)], vec![busy(None, 10), costly]];
        scenes.push(if limit == 1 { vec![cheap, returning] } else { vec![cheap, costly, urgent] });
        for clients in scenes {
            let held = play_loops(limit, &clients, 20 * SECOND);
            let ratio = held[0] as f64 / held[1] as f64;
            assert!((0.6..1.6).contains(&ratio), "limit {limit}: {held:?} for {clients:?}");
        }
    }
}
