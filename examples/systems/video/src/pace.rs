//! The limits of a viewer: bytes per second, and downloads at the same time. A viewer is a network address.

use std::time::Duration;

use common::Problem;
use common::problem::{invalid, too_many};
use voussoir::breaker::{Bulkhead, BulkheadPermit};
use voussoir::ratelimit::{RateLimiter, TokenBucket};

/// The bandwidths that viewers can choose for themselves, in kbit/s.
pub(crate) const CHOICES: [u32; 5] = [80, 300, 1000, 3000, 10_000];

/// Each download keeps a block alive, even if the cache has evicted it.
const MAX_DOWNLOADS: u32 = 64;

pub(crate) struct Pace {
    all: Option<Rate>,
    choices: [Rate; CHOICES.len()],
    downloads: Bulkhead,
}

#[derive(Clone)]
struct Rate {
    kbit: u32,
    bytes: RateLimiter,
    /// The largest piece of a body.
    piece: usize,
}

impl Rate {
    fn new(kbit: u32) -> Self {
        let per_second = kbit.saturating_mul(1000 / 8);
        // Players measure their downloads. With a burst of a whole segment, they would see no limit.
        let burst = per_second / 20;
        let bytes = RateLimiter::new(TokenBucket::per_second(per_second).burst(burst));
        Self { kbit, bytes, piece: burst as usize / 2 }
    }
}

impl Pace {
    pub(crate) fn new(kbit: u32) -> Self {
        let downloads = Bulkhead::builder(u32::MAX).max_per_key(MAX_DOWNLOADS).queue(10_000);
        Self {
            all: (kbit > 0).then(|| Rate::new(kbit)),
            choices: CHOICES.map(Rate::new),
            downloads: downloads.max_wait(Duration::from_secs(10)).build(),
        }
    }

    /// Waits until the viewer may begin a download. A chosen bandwidth applies in addition to that of the node.
    pub(crate) async fn admit(
        &self,
        viewer: String,
        chosen: Option<u32>,
    ) -> Result<Paced, Problem> {
        let chosen = chosen.map(|kbit| {
            let rate = self.choices.iter().find(|rate| rate.kbit == kbit);
            rate.ok_or_else(|| invalid("kbit", format!("one of {CHOICES:?}")))
        });
        let rates = chosen.transpose()?.into_iter().chain(&self.all).cloned().collect();
        let permit = self.downloads.for_key(&viewer).acquire_async().await.map_err(|_| {
            too_many(&format!("downloads at the same time (at most {MAX_DOWNLOADS})"), 1)
        })?;
        Ok(Paced { viewer, rates, _permit: permit })
    }
}

/// A running download.
pub(crate) struct Paced {
    viewer: String,
    rates: Vec<Rate>,
    _permit: BulkheadPermit,
}

impl Paced {
    /// Waits until some of the `wanted` bytes may be sent, and returns their number.
    pub(crate) async fn allow(&self, wanted: usize) -> usize {
        let piece = self.rates.iter().map(|rate| rate.piece).fold(wanted, usize::min);
        for rate in &self.rates {
            // Only a piece above the burst could be denied.
            let _ = rate.bytes.until_ready_n(&self.viewer, piece as u32).await;
        }
        piece
    }
}
