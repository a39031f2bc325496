//! Tests how long a server can go without a success before `FailureDetector` reports an outage.

use std::time::Duration;

use voussoir_core::Nanos;
use voussoir_core::internal::FailureDetector;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

#[derive(Clone)]
struct Server {
    detector: FailureDetector,
    now: Nanos,
}

impl Server {
    fn new() -> Self {
        Self { detector: FailureDetector::default(), now: Nanos::from_secs(1_000_000) }
    }

    fn succeed(&mut self, calls: u32, gap: Duration) {
        for _ in 0..calls {
            self.now = self.now.saturating_add(gap);
            self.detector.success(self.now);
        }
    }

    /// Returns how long an outage that begins now would go unnoticed.
    fn detection_time(&self) -> Duration {
        let mut detector = self.detector.clone();
        let mut times = (0..).map(|step| step * 100 * MS);
        times.find(|time| detector.failure(self.now.saturating_add(*time)) > 0).unwrap()
    }
}

#[test]
fn outage_detection_takes_longer_if_successes_are_rare() {
    assert_eq!(Server::new().detection_time(), SECOND, "without any success");

    for (gap, expected) in [(MS, SECOND), (500 * MS, 3 * SECOND), (MINUTE, 6 * MINUTE)] {
        let mut server = Server::new();
        server.succeed(10, gap);
        assert_eq!(server.detection_time(), expected, "one success in {gap:?}");
    }
}

#[test]
fn a_success_or_a_detector_restart_resets_the_failure_streak() {
    let at = Nanos::from_secs;
    let mut detector = FailureDetector::default();
    (0..100).for_each(|_| detector.success(at(0)));
    assert_eq!([0, 0, 9].map(|time| detector.failure(at(time))), [0, 0, 3]);

    detector.success(at(10));
    assert_eq!([20, 29].map(|time| detector.failure(at(time))), [0, 2]);

    detector.restart();
    assert_eq!([30, 39].map(|time| detector.failure(at(time))), [0, 2]);
}

/// The detector measures the usual gap between successes, which takes two successes. After only
/// one, it uses the time from the first call to that success instead. Here that is 5 s, so an
/// outage is detected after six times as long, or 30 s.
#[test]
fn the_time_until_the_first_success_is_the_initial_estimate_of_the_gap_between_successes() {
    let mut server = Server::new();
    server.detector.failure(server.now);
    server.succeed(1, 5 * SECOND);
    assert_eq!(server.detection_time(), 30 * SECOND);

    server.succeed(1, 10 * MS);
    assert_eq!(server.detection_time(), SECOND, "the client had started during an outage");
}

#[test]
fn hours_of_low_traffic_do_not_prevent_detection_of_later_outages() {
    let mut server = Server::new();
    server.succeed(2, 5 * HOUR);
    assert!(server.detection_time() <= 10 * MINUTE, "{:?}", server.detection_time());

    server.succeed(15 * 60 * 100, 10 * MS);
    assert!(server.detection_time() <= 2 * SECOND, "after 15 busy minutes");
}

#[test]
fn outage_detection_soon_adapts_when_a_busy_server_becomes_quiet() {
    let mut server = Server::new();
    server.succeed(10_000, MS);
    server.succeed(6, MINUTE);
    assert!(server.detection_time() > MINUTE, "{:?}", server.detection_time());
}

#[test]
fn after_a_long_outage_the_next_outage_is_still_detected_within_5_s() {
    let mut server = Server::new();
    server.succeed(1_000, 10 * MS);
    server.succeed(1, HOUR);
    assert!(server.detection_time() <= 5 * SECOND, "{:?}", server.detection_time());
}

#[test]
fn a_burst_of_successes_does_not_make_a_normal_gap_look_like_an_outage() {
    let mut server = Server::new();
    server.succeed(10, 10 * SECOND);
    server.succeed(1_000, MS);
    assert!(server.detection_time() > 30 * SECOND, "{:?}", server.detection_time());
}
