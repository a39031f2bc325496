use std::fmt;
use std::time::Duration;

use crate::duration;

/// The end of a rejection's message: `; retry after 1s500ms`, or nothing if the time is unknown.
///
/// Rounds up to whole milliseconds, so that messages are readable and a retry at the printed time
/// is never too early.
#[derive(Clone, Copy, Debug)]
pub struct RetryHint(pub Option<Duration>);

impl fmt::Display for RetryHint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(wait) = self.0 else { return Ok(()) };
        let millis = u64::try_from(wait.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        write!(f, "; retry after {}", duration::text(Duration::from_millis(millis)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::RetryHint;

    #[test]
    fn rounds_up_to_milliseconds() {
        let hint = RetryHint(Some(Duration::from_nanos(29_967_248_883)));
        assert_eq!(hint.to_string(), "; retry after 29s968ms");
        assert!(RetryHint(Some(Duration::MAX)).to_string().ends_with("ms"));
        assert_eq!(RetryHint(None).to_string(), "");
    }
}
