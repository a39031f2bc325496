use std::sync::OnceLock;

use super::{ReadClock, SystemClock};
use crate::Nanos;

/// A clock that reads the processor's time-stamp counter through the `quanta` crate.
///
/// A reading takes about 10 ns, compared with about 30 ns for [`SystemClock`]. Both share one origin.
/// They can drift apart by up to 0.1 ms per second, because the counter is calibrated only once
/// ([quanta#99](https://github.com/metrics-rs/quanta/issues/99)).
///
/// # Warning
///
/// On some virtual machines, the counters of the processor's cores are not synchronized, and the time
/// jumps back when a thread changes cores
/// ([quanta#111](https://github.com/metrics-rs/quanta/issues/111)). A limiter with such a clock refuses
/// requests that it should allow
/// ([governor#299](https://github.com/boinkor-net/governor/issues/299)). No voussoir type panics or
/// allows too much in this case, but use [`SystemClock`] unless you know your machines and have measured
/// that the 20 ns matter.
#[derive(Clone, Debug)]
pub struct QuantaClock {
    counter: quanta::Clock,
    /// The counter at the time `anchor`.
    start: u64,
    anchor: u64,
}

impl QuantaClock {
    /// Returns the clock of the process. The first call calibrates the counter, which takes up to
    /// 200 ms.
    pub fn new() -> Self {
        static CLOCK: OnceLock<QuantaClock> = OnceLock::new();
        CLOCK
            .get_or_init(|| {
                let counter = quanta::Clock::new();
                let start = counter.raw();
                Self { counter, start, anchor: SystemClock.now().as_nanos() }
            })
            .clone()
    }
}

impl Default for QuantaClock {
    fn default() -> Self {
        Self::new()
    }
}

impl ReadClock for QuantaClock {
    #[inline]
    fn now(&self) -> Nanos {
        let elapsed = self.counter.delta_as_nanos(self.start, self.counter.raw());
        Nanos::from_nanos(self.anchor.saturating_add(elapsed))
    }
}
