//! Makes 100,000 rate limit checks, so that `.ci/platforms` can count how many system calls they
//! cause in a statically linked program.

use voussoir::ratelimit::{RateLimiter, TokenBucket};

fn main() {
    let limiter = RateLimiter::new(TokenBucket::per_second(1_000_000));
    let allowed = (0..100_000).filter(|_| limiter.check("ada").is_allowed()).count();
    println!("{allowed} requests were allowed");
}
