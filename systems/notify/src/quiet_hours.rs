//! Holds back non-urgent push, SMS, and mail messages during a user's quiet hours, which are in the
//! user's local time.
//!
//! A held delivery has no job of its own. Instead, one job per user releases all of that user's
//! held deliveries. When the user changes the quiet hours, one more such job is therefore enough to
//! release them earlier.

use common::db::{Db, DbError};
use common::jobs::{self, Attempt, Job, JobError, Jobs, NewJob, QueueOptions};
use common::time::now;
use jiff::Timestamp;
use jiff::civil::Time;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use crate::db;
use crate::delivery::Delivery;
use crate::shares::NOTIFY;
use crate::user::UserName;

const MINUTE: i64 = 60_000;

/// The maximum number of deliveries that one transaction releases.
const RELEASED_TOGETHER: u32 = 100;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct QuietHours {
    #[serde(with = "jiff::fmt::serde::tz::required")]
    pub(crate) zone: TimeZone,
    pub(crate) from: Time,
    pub(crate) to: Time,
}

impl QuietHours {
    /// Returns when the current quiet hours end, or `None` if `now` is outside of the quiet hours.
    /// `now` and the result are Unix times in milliseconds.
    fn end(&self, now: i64) -> Option<i64> {
        if !self.contains(now) {
            return None;
        }

        // Search minute by minute instead of computing the end. When daylight saving time starts or
        // ends, `to` may occur twice or not at all, and a search needs no special rules for that.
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

/// The job for a user whose quiet hours may have ended.
#[derive(Serialize, Deserialize)]
struct Release(UserName);

impl Job for Release {
    const QUEUE: &str = "releases";
}

/// Returns a job that releases a user's held deliveries at `time`, or right away if `time` is
/// `None`. The job's key keeps duplicates out of the queue.
fn release_at(user: &UserName, time: Option<i64>) -> NewJob {
    let time = time.unwrap_or(0);
    NewJob::new(&Release(user.clone())).at(time).key(format!("{user} {time}"))
}

pub(crate) async fn set(
    db: &Db,
    user: &UserName,
    quiet: Option<&QuietHours>,
) -> Result<(), DbError> {
    let mut tx = db.begin().await?;
    db::users::set_quiet_hours(&mut tx, user, quiet).await?;
    jobs::enqueue(&mut tx, release_at(user, None)).await?;
    tx.commit().await
}

pub(crate) async fn hold(db: &Db, attempt: &Attempt, delivery: &Delivery) -> Result<(), DbError> {
    let user = &delivery.recipient;

    let mut tx = db.begin().await?;
    attempt.finish(&mut tx).await?;
    db::deliveries::hold(&mut tx, &delivery.id).await?;

    // Read the quiet hours again under a lock. The user may have changed them since we decided to
    // hold this delivery, and the `Release` job for that change may already have run without seeing
    // the delivery.
    let quiet = db::users::lock_settings(&mut tx, user).await?.quiet;
    jobs::enqueue(&mut tx, release_at(user, quiet.and_then(|quiet| quiet.end(now())))).await?;
    tx.commit().await
}

pub(crate) fn spawn_worker(jobs: &Jobs, db: &Db) {
    // Retry forever, because if this job became a dead letter, the deliveries would stay held.
    let options = QueueOptions { attempts: u32::MAX, ..QueueOptions::default() };
    let db = db.clone();
    jobs.spawn(options, move |Release(user), attempt| release(db.clone(), user, attempt));
}

async fn release(db: Db, user: UserName, attempt: Attempt) -> Result<(), JobError> {
    if !db::deliveries::has_held(&db, &user).await? {
        return Ok(());
    }

    let quiet = db::users::settings(&db, &user).await?.quiet;
    let end = quiet.and_then(|quiet| quiet.end(now()));

    let mut tx = db.begin().await?;
    attempt.finish(&mut tx).await?;

    // Always enqueue another `Release` job. If the user is still in quiet hours, that job runs when
    // they end. Otherwise, it runs right away, and releases the next batch of held deliveries.
    let mut next = vec![release_at(&user, end)];
    if end.is_none() {
        let released = db::deliveries::release(&mut tx, &user, RELEASED_TOGETHER).await?;
        next.extend(released.iter().map(|delivery| delivery.job(NOTIFY)));
    }

    jobs::enqueue_all(&mut tx, next).await?;
    Ok(tx.commit().await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quiet_hours_follow_local_time_across_daylight_saving_changes() {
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
