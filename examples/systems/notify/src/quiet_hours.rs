//! Quiet hours, by the clock on a person's wall.

use jiff::Timestamp;
use jiff::civil::Time;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

const MINUTE: i64 = 60_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct QuietHours {
    #[serde(with = "jiff::fmt::serde::tz::required")]
    pub(crate) zone: TimeZone,
    pub(crate) from: Time,
    pub(crate) to: Time,
}

impl QuietHours {
    /// Returns the end of the quiet hours, or `None` if `now` is not in them. Both are in milliseconds.
    pub(crate) fn end(&self, now: i64) -> Option<i64> {
        if !self.contains(now) {
            return None;
        }
        // When the clocks change, `to` may occur twice or not at all. A search needs no rules for that.
        let mut minutes = (1..=48 * 60).map(|minutes| (now / MINUTE + minutes) * MINUTE);
        minutes.find(|&time| !self.contains(time))
    }

    pub(crate) fn contains(&self, time: i64) -> bool {
        let Ok(time) = Timestamp::from_millisecond(time) else { return false };
        let time = self.zone.to_datetime(time).time();
        if self.from <= self.to {
            self.from <= time && time < self.to
        } else {
            self.from <= time || time < self.to
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quiet_hours_follow_the_wall_clock_when_it_changes() {
        let millis = |time: &str| time.parse::<Timestamp>().unwrap().as_millisecond();
        for (zone, from, to, now, end) in [
            ("Europe/Berlin", "22:00", "07:00", "2027-03-27T21:59+01", None),
            ("Europe/Berlin", "22:00", "07:00", "2027-03-27T22:00+01", Some("2027-03-28T07:00+02")),
            (
                "Europe/Berlin",
                "22:00",
                "07:00",
                "2027-10-30T23:00:30+02",
                Some("2027-10-31T07:00+01"),
            ),
            ("Europe/Berlin", "22:00", "07:00", "2027-10-31T07:00+01", None),
            // 02:30 does not exist in March, and exists twice in October.
            ("Europe/Berlin", "01:00", "02:30", "2027-03-28T01:10+01", Some("2027-03-28T03:00+02")),
            ("Europe/Berlin", "01:00", "02:30", "2027-10-31T02:10+02", Some("2027-10-31T02:30+02")),
            ("Europe/Berlin", "01:00", "02:30", "2027-10-31T02:10+01", Some("2027-10-31T02:30+01")),
            (
                "Australia/Lord_Howe",
                "22:00",
                "07:00",
                "2027-10-02T23:00+10:30",
                Some("2027-10-03T07:00+11"),
            ),
        ] {
            let zone = TimeZone::get(zone).unwrap();
            let quiet = QuietHours { zone, from: from.parse().unwrap(), to: to.parse().unwrap() };
            assert_eq!(quiet.end(millis(now)), end.map(millis), "at {now}");
        }
    }
}
