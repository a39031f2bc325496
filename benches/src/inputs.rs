//! The keys of the benchmarks and the order in which they are requested. The same seed gives the
//! same order to every contestant.

use alloc::sync::Arc;
use std::path::PathBuf;

use crate::harness::case::Contestant;

/// The length of a request sequence, after which it repeats. It is long enough to request each of
/// 100,000 keys several times on average, so that the keys do not all stay in the CPU's caches.
pub const ORDER: usize = 1 << 20;

const SEED: u64 = 0x0076_6f75_7373_6f69;

/// The sizes and input files that the benchmarks use.
#[derive(Clone, Debug)]
pub struct Inputs {
    /// The number of entries in large maps.
    pub large: usize,
    /// The number of entries in small maps.
    pub small: usize,
    /// Whether to leave out the cases that take minutes.
    pub quick: bool,
    /// The directory with recorded cache traces.
    pub traces: Option<PathBuf>,
    /// The directory with recorded queries.
    pub queries: Option<PathBuf>,
}

impl Inputs {
    /// The sizes for real measurements: 100,000 entries in large maps, and 10,000 in small ones.
    pub const FULL: Self =
        Self { large: 100_000, small: 10_000, quick: false, traces: None, queries: None };

    /// Few entries, for tests of the harness.
    pub const TINY: Self =
        Self { large: 100, small: 10, quick: false, traces: None, queries: None };
}

/// Keys and a list of requests for them.
#[derive(Clone, Debug)]
pub struct Requests<K> {
    keys: Arc<[K]>,
    /// A copy of the key for each request, so that the benchmark reads memory sequentially.
    /// Fetching keys from random places in `keys` could take longer than the operation that we
    /// measure. A real service does not pay that cost, because it has just received the key.
    requests: Arc<[K]>,
}

impl<K: Clone + Send + Sync + 'static> Requests<K> {
    /// Requests every key with the same probability.
    pub fn uniform(keys: Arc<[K]>) -> Self {
        let mut random = SplitMix::new(SEED + 1);
        let key = |_| keys[random.below(keys.len() as u64) as usize].clone();
        Self { requests: (0..ORDER).map(key).collect(), keys }
    }

    /// Requests the `r`-th most popular key with a probability in proportion to `1 / r`.
    pub fn zipf(keys: Arc<[K]>) -> Self {
        // Shuffle the keys. Otherwise, the most popular keys would be the first entries of `keys`,
        // instead of being spread among the others.
        let mut places: Vec<usize> = (0..keys.len()).collect();
        SplitMix::new(SEED + 2).shuffle(&mut places);
        let ranks = zipf_ranks(keys.len(), 1.0).take(ORDER);
        Self { requests: ranks.map(|rank| keys[places[rank]].clone()).collect(), keys }
    }

    /// Returns the distinct keys.
    pub fn keys(&self) -> &Arc<[K]> {
        &self.keys
    }

    /// Creates a benchmark entry (a `Contestant`) that calls `operation` with the key of each
    /// request.
    pub fn contestant(
        &self,
        name: impl Into<String>,
        operation: impl Fn(&K) -> bool + Send + Sync + 'static,
    ) -> Contestant {
        let requests = Arc::clone(&self.requests);
        Contestant::each(name, move |index| operation(&requests[index % ORDER]))
    }
}

/// Returns random ranks from 0 to `count - 1`. The probability of rank `r` is proportional to
/// `1 / (r + 1)^exponent` (Zipf's law).
pub fn zipf_ranks(count: usize, exponent: f64) -> impl Iterator<Item = usize> {
    let mut random = SplitMix::new(SEED + 3);
    let mut total = 0.0;
    let sums: Vec<f64> = (1..=count)
        .map(|rank| {
            total += (rank as f64).powf(-exponent);
            total
        })
        .collect();

    core::iter::repeat_with(move || {
        let at = random.fraction() * total;
        sums.partition_point(|&sum| sum <= at).min(count - 1)
    })
}

/// Returns `count` different numbers that look random.
pub fn numbers(count: usize) -> Arc<[u64]> {
    let mut random = SplitMix::new(SEED);
    (0..count).map(|_| random.number()).collect()
}

/// Returns `count` different strings of 23 bytes, similar to API keys.
pub fn strings(count: usize) -> Arc<[String]> {
    numbers(count).iter().map(|number| format!("client:{number:016x}")).collect()
}

/// The `SplitMix` random generator, from Steele, Lea, and Flood, "Fast splittable pseudorandom
/// number generators" (2014). It returns every `u64` once before it repeats.
#[derive(Clone, Debug)]
pub struct SplitMix(u64);

impl SplitMix {
    /// Creates the generator with this seed.
    pub const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns the next number.
    pub fn number(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0)
    }

    /// Returns a number below `end`.
    pub fn below(&mut self, end: u64) -> u64 {
        self.number() % end
    }

    /// Returns a number from 0 to 1.
    pub fn fraction(&mut self) -> f64 {
        (self.number() >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Shuffles `items`.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            items.swap(last, self.below(last as u64 + 1) as usize);
        }
    }
}

/// Maps each number to another one that looks random.
pub const fn mix(number: u64) -> u64 {
    let z = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_popular_key_is_requested_twice_as_often_as_the_second() {
        let mut counts = [0_u32; 1000];
        zipf_ranks(1000, 1.0).take(ORDER).for_each(|rank| counts[rank] += 1);
        let ratio = f64::from(counts[0]) / f64::from(counts[1]);
        assert!((1.95..2.05).contains(&ratio), "{ratio}");
        // The most popular key's share is 1 / H(1000) = 0.1336, where H is the harmonic number.
        let share = f64::from(counts[0]) / ORDER as f64;
        assert!((0.132..0.136).contains(&share), "{share}");
    }

    #[test]
    fn a_zipf_sequence_requests_most_of_100_000_keys() {
        let requests = Requests::zipf(numbers(100_000));
        let mut order = requests.requests.to_vec();
        order.sort_unstable();
        order.dedup();
        assert!(order.len() > 60_000, "{}", order.len());
    }

    #[test]
    fn number_keys_are_distinct_and_string_keys_have_23_bytes() {
        let mut keys = numbers(10_000).to_vec();
        keys.sort_unstable();
        keys.dedup();
        assert_eq!(keys.len(), 10_000);
        assert!(strings(10).iter().all(|key| key.len() == 23));
    }
}
