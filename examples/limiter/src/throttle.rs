//! `CL.THROTTLE key max_burst count period [quantity]`, the command of redis-cell. Each call brings its own limit.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use service::{Error, resp::Reply};
use voussoir::ConfigError;
use voussoir::ratelimit::{Clock, RateLimit, TokenBucket};

use crate::backend::Backend;

/// The number of different limits. Clients choose them, and each one takes memory.
const MAX_LIMITS: usize = 1000;

/// The longest period of a limiter, in seconds.
const MAX_PERIOD: u32 = 10_000 * 86_400;

pub(crate) struct Throttle {
    backend: Backend,
    /// Not a cache, because an eviction would give all keys of a limit a second burst.
    limits: Mutex<HashMap<[u32; 3], Arc<Entry>>>,
}

struct Entry {
    limiter: Box<dyn RateLimit>,
    /// When all keys have their whole limit again, in nanoseconds of the system's clock.
    idle_at: AtomicU64,
}

impl Throttle {
    pub(crate) fn new(backend: Backend) -> Self {
        Self { backend, limits: Mutex::default() }
    }

    pub(crate) async fn run(&self, arguments: &[Bytes]) -> Result<Reply, Error> {
        let ([key, max_burst, count, period] | [key, max_burst, count, period, _]) = arguments
        else {
            return Err("expected CL.THROTTLE key max_burst count period [quantity]".into());
        };
        let quantity = arguments.get(4).map_or(Ok(1), |it| number("quantity", it, 0..=u32::MAX))?;
        let entry = self.entry([
            number("max_burst", max_burst, 0..=u32::MAX - 1)?,
            number("count", count, 1..=u32::MAX)?,
            number("period", period, 1..=MAX_PERIOD)?,
        ])?;
        // One character for each byte, so that keys that are not UTF-8 stay different.
        let key: String = key.iter().copied().map(char::from).collect();
        let (decision, _) = entry.limiter.check(&key, None, quantity).get().await;
        let idle_at = Clock::system().now().saturating_add(decision.reset_after());
        entry.idle_at.fetch_max(idle_at.as_nanos(), SeqCst);

        let seconds = |time: Duration| time.as_secs_f64().ceil() as i64;
        let figures = [
            i64::from(!decision.is_allowed()),
            decision.limit().into(),
            decision.remaining().into(),
            decision.retry_after().map_or(-1, seconds),
            seconds(decision.reset_after()),
        ];
        Ok(Reply::Array(figures.map(Reply::Integer).into()))
    }

    fn entry(&self, limit @ [max_burst, count, period]: [u32; 3]) -> Result<Arc<Entry>, Error> {
        let mut limits = self.limits.lock();
        if let Some(entry) = limits.get(&limit) {
            return Ok(Arc::clone(entry));
        }
        if limits.len() >= MAX_LIMITS {
            let now = Clock::system().now().as_nanos();
            // A running check holds its entry, and has not set `idle_at` yet.
            limits
                .extract_if(|_, it| Arc::strong_count(it) == 1 && it.idle_at.load(SeqCst) <= now)
                .next()
                .ok_or_else(|| format!("too many different limits: {MAX_LIMITS} are in use"))?;
        }
        let bucket =
            TokenBucket::new(count, Duration::from_secs(period.into())).burst(max_burst + 1);
        let name = format!("throttle-{max_burst}-{count}");
        let limiter = self.backend.limiter(&name, bucket.into(), |_| ())?;
        Ok(Arc::clone(
            limits.entry(limit).or_insert(Arc::new(Entry { limiter, idle_at: 0.into() })),
        ))
    }
}

fn number(name: &'static str, text: &[u8], range: RangeInclusive<u32>) -> Result<u32, ConfigError> {
    let text = String::from_utf8_lossy(text);
    text.parse().ok().filter(|number| range.contains(number)).ok_or_else(|| {
        ConfigError::new(
            name,
            format!("`{text:.40}`"),
            format!("{} to {}", range.start(), range.end()),
        )
    })
}
