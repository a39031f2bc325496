//! The jobs that writes add.

use common::db::Tx;
use common::jobs::{self, Failed};
use serde::{Deserialize, Serialize};

use crate::id::Id;

/// The payload is the id of the video.
pub(crate) const SAGA: &str = "saga";

/// The payload is a [`Cleanup`].
pub(crate) const CLEANUP: &str = "cleanup";

/// The milliseconds until the second sweep.
const LATER: i64 = 3600 * 1000;

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Cleanup {
    /// Undo the steps of a saga that has failed.
    Undo(Failed<Id>),
    /// Delete the objects that a video no longer needs.
    Sweep(Id),
}

/// Adds a sweep, and a second one for objects that a frozen node stores after the first.
pub(super) async fn sweep(db: &mut Tx, id: &Id) -> sqlx::Result<()> {
    let sweep = Cleanup::Sweep(id.clone());
    jobs::add(db, CLEANUP, &sweep).await?;
    jobs::add_at(db, CLEANUP, &sweep, common::time::now().saturating_add(LATER)).await
}
