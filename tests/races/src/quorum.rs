use std::time::Duration;

use voussoir_core::internal::Random;
use voussoir_quorum::{Actor, DvvSet, Hlc, WriteContext};

use crate::race::race;
use crate::support::{Unique, clock, fast_clock};

/// A replica whose threads write different keys. `times` collects the timestamps of the writes, and
/// `dots` collects their version numbers (the counter of each write's `Dot`).
struct Replica {
    hlc: Hlc,
    actor: Actor<u64>,
    times: Unique,
    dots: Unique,
}

impl Replica {
    fn new(random: &mut Random) -> Self {
        // Allow no drift, so that `tick` would fail if it acted on an outdated clock reading.
        let wall = if random.below(2) == 0 { fast_clock() } else { clock(|| 0) };
        let hlc = Hlc::builder().max_drift(Duration::ZERO).clock(wall).build().unwrap();
        Self { hlc, actor: Actor::from_id(1), times: Unique::default(), dots: Unique::default() }
    }

    fn write(&self) {
        let time = self.hlc.tick().unwrap();
        self.times.add(time.to_bits());

        let dot = DvvSet::new().put(&WriteContext::new(), &self.actor, time).unwrap();
        self.dots.add(dot.counter);
    }
}

#[test]
fn concurrent_writes_get_unique_timestamps_and_version_numbers() {
    let writer = role!(|replica: Replica| [replica.write()]);
    race(Replica::new, &[writer; 3], |_| ());
}
