//! Times contestants in interleaved rounds.
//!
//! In every round, each contestant is timed for one short burst. Other load on the machine
//! therefore affects all contestants alike, and the median ignores the rounds that were disturbed.
//! The scoreboard also recreates the contestants several times, because a contestant's position in
//! memory can make it twice as slow as an identical one.

use core::hint::spin_loop;
use core::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use core::time::Duration;
use std::thread;
use std::time::Instant;

use rustix::time::{ClockId, clock_gettime};

use super::case::{Contestant, Span};
use crate::inputs::SplitMix;

/// The number of pieces into which concurrent threads split a burst. Between pieces, each thread
/// checks whether another has finished, so that we only count the time in which all of them are
/// working.
const PIECES: usize = 64;

/// Returns the minimum number of operations in a burst. Concurrent threads need at least one for
/// each piece.
fn least(threads: usize) -> usize {
    if threads == 1 { 1 } else { PIECES }
}

/// How many measurements to take, and how long each one lasts.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// How many times the contestants are built.
    pub builds: usize,
    /// The number of rounds per build.
    pub rounds: usize,
    /// The approximate length of a burst.
    pub length: Duration,
}

impl Plan {
    /// The plan for published figures. A burst is shorter than the scheduler's time slice, so that
    /// most bursts are not interrupted.
    pub const FULL: Self = Self { builds: 5, rounds: 4, length: Duration::from_millis(4) };

    /// The plan for a quick check that everything runs.
    pub const QUICK: Self = Self { builds: 1, rounds: 3, length: Duration::from_millis(1) };
}

/// One contestant with a number of threads, and its results.
#[derive(Debug)]
pub struct Lane<'a> {
    contestant: &'a Contestant,
    threads: usize,
    answer: bool,
    length: Duration,
    /// Operations per burst and thread.
    count: usize,
    /// The index of the next operation. Each burst continues where the last one ended, because a
    /// cache would soon hold all requested keys if every burst started from the beginning.
    next: usize,
    measurement: Measurement,
}

/// The results of one contestant.
#[derive(Clone, Debug, Default)]
pub struct Measurement {
    /// Million operations per second, of all threads together, for each round.
    pub rates: Vec<f64>,
    /// Whether any operation gave a different answer than the case expects.
    pub wrong: bool,
}

impl Measurement {
    /// Returns the median throughput in million operations per second.
    pub fn rate(&self) -> f64 {
        let mut sorted = self.rates.clone();
        sorted.sort_by(f64::total_cmp);
        sorted.get(sorted.len() / 2).copied().unwrap_or(f64::NAN)
    }

    /// Adds the measurements that were taken with another instance of the same contestant.
    pub fn extend(&mut self, other: Self) {
        self.rates.extend(other.rates);
        self.wrong |= other.wrong;
    }
}

impl<'a> Lane<'a> {
    /// Creates a lane without measurements.
    pub fn new(contestant: &'a Contestant, threads: usize, answer: bool, length: Duration) -> Self {
        let measurement = Measurement::default();
        Self { contestant, threads, answer, length, count: least(threads), next: 0, measurement }
    }

    /// Returns the results.
    pub fn into_measurement(self) -> Measurement {
        self.measurement
    }

    /// Finds how many operations a burst needs in order to last for `self.length`. Uses the fastest
    /// of three trial bursts, because an interrupted trial would make all later bursts too short.
    #[expect(clippy::cast_sign_loss, reason = "rates and lengths are positive")]
    fn calibrate(&mut self) {
        loop {
            let rate = (0..3).map(|_| self.burst(self.count)).fold(0.0, f64::max);
            let fits = (rate * self.length.as_secs_f64() * 1e6 / self.threads as f64) as usize;
            if self.count >= fits / 2 {
                self.count = fits.max(least(self.threads));
                return;
            }
            self.count = (self.count * 8).min(fits);
        }
    }

    fn round(&mut self) {
        // Warm up with a short burst that is not counted, because the CPU's caches still hold other
        // contestants' data.
        self.burst(self.count / 4 + 1);
        let rate = self.burst(self.count);
        self.measurement.rates.push(rate);
    }

    /// Runs `count` operations on each thread and returns million operations per second.
    fn burst(&mut self, count: usize) -> f64 {
        let first = self.next;
        self.next += count * self.threads;

        let (rate, is_right) = if self.threads == 1 {
            let mut is_right = false;
            let start = cpu_time();
            allocation_counter::opt_out(|| is_right = self.work(Span { first, count }));
            (rate(count, cpu_time().saturating_sub(start)), is_right)
        } else {
            self.together(first, count)
        };

        self.measurement.wrong |= !is_right;
        rate
    }

    /// Runs the operations in `span`, and returns whether each of them returned the expected
    /// `answer`.
    fn work(&self, span: Span) -> bool {
        self.contestant.run(span) == if self.answer { span.count as u64 } else { 0 }
    }

    /// Runs `count` operations on each of several threads that start at the same time. Returns
    /// their combined rate, and whether all answers were right. The first thread to finish stops
    /// the others.
    fn together(&self, first: usize, count: usize) -> (f64, bool) {
        let cpus = core_affinity::get_core_ids().unwrap_or_default();
        let waiting = AtomicUsize::new(self.threads);
        let finished = AtomicBool::new(false);

        let work = |thread: usize| {
            // Pin each thread to its own CPU. Two threads on one CPU would take turns instead of
            // running at the same time.
            if cpus.len() >= self.threads {
                core_affinity::set_for_current(cpus[thread]);
            }
            waiting.fetch_sub(1, Ordering::AcqRel);
            while waiting.load(Ordering::Acquire) != 0 {
                spin_loop();
            }

            let mut done = 0;
            let mut is_right = true;
            let start = Instant::now();
            allocation_counter::opt_out(|| {
                while done < count && !finished.load(Ordering::Relaxed) {
                    let piece = count.div_ceil(PIECES);
                    let span = Span { first: first + thread * count + done, count: piece };
                    is_right &= self.work(span);
                    done += piece;
                }
            });
            finished.store(true, Ordering::Relaxed);
            (rate(done, start.elapsed()), is_right)
        };

        thread::scope(|scope| {
            let work = &work;
            let workers: Vec<_> =
                (0..self.threads).map(|thread| scope.spawn(move || work(thread))).collect();
            workers.into_iter().fold((0.0, true), |(sum, all), worker| {
                let (rate, is_right) = worker.join().expect("contestants do not panic");
                (sum + rate, all && is_right)
            })
        })
    }
}

/// Returns the time for which this thread has run. Time in which other processes use the CPU does
/// not count.
#[expect(clippy::cast_sign_loss, reason = "the time is not negative")]
pub fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Runs two tasks alternately, and returns the CPU time of each in nanoseconds. The times come from
/// the round in which the ratio between the two tasks is the median.
pub fn in_turns(rounds: usize, tasks: [&dyn Fn(); 2]) -> [f64; 2] {
    let round = |round: usize| {
        let mut times = [0.0; 2];
        for side in [round % 2, 1 - round % 2] {
            let start = cpu_time();
            tasks[side]();
            times[side] = cpu_time().saturating_sub(start).as_nanos() as f64;
        }
        times
    };

    let mut rounds: Vec<_> = (0..rounds.max(1)).map(round).collect();
    rounds.sort_by(|one, other| (one[0] / one[1]).total_cmp(&(other[0] / other[1])));
    rounds[rounds.len() / 2]
}

/// Returns million operations per second.
fn rate(count: usize, time: Duration) -> f64 {
    count as f64 * 1e3 / time.as_nanos().max(1) as f64
}

/// Calibrates all lanes, then runs the rounds.
pub fn measure(lanes: &mut [Lane<'_>], rounds: usize) {
    lanes.iter_mut().for_each(Lane::calibrate);
    let mut random = SplitMix::new(rounds as u64);
    let mut order: Vec<usize> = (0..lanes.len()).collect();
    for _ in 0..rounds {
        // Shuffle the order in each round. A contestant benefits if the previous one used the same
        // keys, and this spreads that advantage evenly.
        random.shuffle(&mut order);
        for &lane in &order {
            lanes[lane].round();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LENGTH: Duration = Duration::from_micros(10);

    #[test]
    fn median_is_the_middle_of_the_sorted_rates() {
        let measurement = Measurement { rates: vec![9.0, 1.0, 2.0], wrong: false };
        assert!((measurement.rate() - 2.0).abs() < 1e-12);
        assert!(Measurement::default().rate().is_nan());
    }

    #[test]
    fn each_burst_continues_at_the_operation_index_where_the_previous_burst_ended() {
        let next = AtomicUsize::new(0);
        let contestant = Contestant::each("in order", move |index| {
            next.fetch_add(1, Ordering::Relaxed) == index
        });
        let mut lanes = [Lane::new(&contestant, 1, true, LENGTH)];
        measure(&mut lanes, 3);
        assert!(!lanes[0].measurement.wrong);
        assert_eq!(lanes[0].measurement.rates.len(), 3);
    }

    #[test]
    fn wrong_answers_are_noticed_with_one_or_two_threads() {
        // The first thread to finish stops the others, so make wrong answers frequent enough that
        // every thread meets one.
        let contestant = Contestant::each("rarely wrong", |index| index % PIECES != 7);
        for threads in [1, 2] {
            let mut lanes = [Lane::new(&contestant, threads, true, LENGTH)];
            measure(&mut lanes, 1);
            assert!(lanes[0].measurement.wrong);
        }
    }
}
