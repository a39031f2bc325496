//! Implements redis-cell's `CL.THROTTLE key max_burst count period [quantity]` command, with which
//! a Redis client sends the limit in each call.
//!
//! One limiter holds all keys, and each key has a single count, even if calls send different limits
//! for that key. As a result, using many different limits costs nothing extra, and changing a key's
//! limit does not give the key a new burst.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use common::{Error, resp::Reply};
use voussoir::ConfigError;
use voussoir::ratelimit::{Key, Limit, RateLimit, TokenBucket};

use crate::backend::Backend;

/// The longest period that a limit can have, in seconds.
const MAX_PERIOD: u32 = 10_000 * 86_400;

pub(crate) struct Throttle(Box<dyn RateLimit>);

impl Throttle {
    pub(crate) fn new(backend: &Backend) -> Result<Self, ConfigError> {
        // The `Blocked` plan is only a placeholder. It is never used, because every call brings its
        // own limit.
        backend.limiter("throttle", Limit::Blocked.into()).map(Self)
    }

    /// Handles `CL.THROTTLE`.
    pub(crate) async fn run(&self, arguments: &[Bytes]) -> Result<Reply, Error> {
        let ([key, max_burst, count, period] | [key, max_burst, count, period, _]) = arguments
        else {
            return Err("expected CL.THROTTLE key max_burst count period [quantity]".into());
        };
        let quantity = arguments.get(4).map_or(Ok(1), |it| number("quantity", it, 0..=u32::MAX))?;
        let max_burst = number("max_burst", max_burst, 0..=u32::MAX - 1)?;
        let count = number("count", count, 1..=u32::MAX)?;
        let period = Duration::from_secs(number("period", period, 1..=MAX_PERIOD)?.into());

        let id = id(key);
        // Add one, because `max_burst` in `CL.THROTTLE` does not include the first request.
        let limit = TokenBucket::new(count, period).burst(max_burst + 1);
        let (decision, _) =
            self.0.check_n(&Key::new(id.as_str()).with_limit(limit), quantity).await;
        if decision.is_unavailable() {
            return Err("the limit cannot be checked, because Redis is unavailable".into());
        }

        let retry_after = decision.into_result().err().and_then(|denied| denied.retry_after_secs());
        let numbers = [
            i64::from(!decision.is_allowed()),
            decision.limit().into(),
            decision.remaining().into(),
            retry_after.map_or(-1, u64::cast_signed),
            decision.reset_after().as_secs_f64().ceil() as i64,
        ];
        Ok(Reply::Array(numbers.map(Reply::Integer).into()))
    }

    /// Handles `DEL key [key ...]`, which resets each key to its full allowance. Replies with the
    /// number of keys that had a count.
    pub(crate) async fn remove(&self, keys: &[Bytes]) -> Result<Reply, Error> {
        let mut removed = 0;
        for key in keys {
            let was_held = self.0.remove(&Key::new(id(key).as_str())).await?;
            removed += i64::from(was_held);
        }
        Ok(Reply::Integer(removed))
    }
}

/// Converts a key to a string with one character per byte. Unlike a lossy conversion, this keeps
/// keys distinct even if they are not valid UTF-8.
fn id(key: &[u8]) -> String {
    key.iter().copied().map(char::from).collect()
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
