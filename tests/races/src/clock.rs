use std::future::pending;

use voussoir_core::internal::Random;
use voussoir_core::{Clock, Nanos};

use crate::race::linearizable;
use crate::support::Counter;

#[test]
fn concurrent_reads_of_a_steady_clock_do_not_count_elapsed_time_twice() {
    let new = |_: &mut Random| {
        let time = Counter::default();
        Clock::new(move || Nanos::from_secs(time.add(1)), |_| pending()).steady()
    };
    let reader = role!(|clock: Clock| [clock.now()]);
    linearizable(new, &[reader; 3], Clock::now);
}
