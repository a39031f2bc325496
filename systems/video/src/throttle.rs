//! Bandwidth throttling for each viewer. A viewer is a network address.
//!
//! The limit is a token bucket whose tokens are bytes. All downloads of a viewer share it, and the
//! server limits how many downloads there can be.

use std::time::Duration;

use common::problem::invalid;
use voussoir::ratelimit::{RateLimiter, TokenBucket};

use crate::error::Result;

/// The bandwidths that viewers can choose for themselves, in kbit/s.
pub(crate) const CHOICES: [u32; 5] = [80, 300, 1000, 3000, 10_000];

pub(crate) struct Throttle {
    /// The limit that `--bandwidth` sets for every viewer, if any.
    default: Option<Bandwidth>,
    choices: [Bandwidth; CHOICES.len()],
}

impl Throttle {
    pub(crate) fn new(kbit: u32) -> Self {
        let default = (kbit > 0).then(|| Bandwidth::new(kbit));
        Self { default, choices: CHOICES.map(Bandwidth::new) }
    }

    /// Returns the limits for a download. If the viewer has `chosen` a bandwidth, it applies in
    /// addition to the node's `--bandwidth`.
    pub(crate) fn limits(&self, viewer: &str, chosen: Option<u32>) -> Result<ViewerLimits> {
        let mut limits = Vec::new();
        if let Some(kbit) = chosen {
            let choice = self.choices.iter().find(|choice| choice.kbit == kbit);
            let choice = choice.ok_or_else(|| invalid("kbit", format!("one of {CHOICES:?}")))?;
            limits.push(choice.clone());
        }

        limits.extend(self.default.clone());
        Ok(ViewerLimits { viewer: viewer.to_owned(), limits })
    }
}

/// The limits of one viewer.
pub(crate) struct ViewerLimits {
    viewer: String,
    limits: Vec<Bandwidth>,
}

impl ViewerLimits {
    /// Waits until the limits allow more bytes to be sent, and returns how many (at most `wanted`).
    pub(crate) async fn allow(&self, wanted: usize) -> usize {
        let piece = self.limits.iter().map(|limit| limit.piece).fold(wanted, usize::min);
        for limit in &self.limits {
            // Ignore the result. The limiter only fails if `piece` exceeds the burst, and `piece`
            // is at most half of the burst.
            _ = limit.bytes.until_ready_within(&self.viewer, piece as u32, Duration::MAX).await;
        }
        piece
    }
}

#[derive(Clone)]
struct Bandwidth {
    kbit: u32,
    bytes: RateLimiter,
    /// The maximum number of bytes that are sent at once.
    piece: usize,
}

impl Bandwidth {
    fn new(kbit: u32) -> Self {
        let per_second = kbit.saturating_mul(1000 / 8);
        // Keep the burst small. Players measure the speed of their downloads, and would not notice
        // the limit if a whole segment fit into the burst.
        let burst = per_second / 20;
        let bytes = RateLimiter::new(TokenBucket::per_second(per_second).burst(burst));
        Self { kbit, bytes, piece: burst as usize / 2 }
    }
}
