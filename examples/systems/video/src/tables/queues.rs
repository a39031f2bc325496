//! The jobs that writes add.

use common::db::Tx;
use std::time::Duration;

use common::jobs::{self, Job, NewJob};
use serde::{Deserialize, Serialize};

use crate::id::Id;

/// The time until the second sweep.
const LATER: Duration = Duration::from_secs(3600);

/// The job that turns an original into a published video.
#[derive(Serialize, Deserialize)]
pub(crate) struct Saga(pub(crate) Id);

impl Job for Saga {
    const QUEUE: &str = "saga";

    fn when_given_up(self, error: &str) -> Option<NewJob> {
        Some(NewJob::new(&Cleanup::Undo(Failed { payload: self.0, error: error.to_owned() })))
    }
}

/// A video whose saga has failed, and the reason.
#[derive(Serialize, Deserialize)]
pub(crate) struct Failed {
    pub(crate) payload: Id,
    pub(crate) error: String,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Cleanup {
    /// Undo the steps of a saga that has failed.
    Undo(Failed),
    /// Delete the objects that a video no longer needs.
    Sweep(Id),
}

impl Job for Cleanup {
    const QUEUE: &str = "cleanup";

    fn frees_space(&self) -> bool {
        true
    }
}

/// Adds a sweep, and a second one for objects that a frozen node stores after the first.
pub(super) async fn sweep(db: &mut Tx, id: &Id) -> sqlx::Result<()> {
    let sweep = NewJob::new(&Cleanup::Sweep(id.clone()));
    Ok(jobs::enqueue_all(db, vec![sweep.clone(), sweep.delay(LATER)]).await?)
}
