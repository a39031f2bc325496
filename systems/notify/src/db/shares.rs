//! Counts the queued messages.

use common::client::Client;
use common::db::{Db, sql};

use super::Result;

/// Returns the number of jobs that each lane has in a queue, not counting dead letters. A lane is a
/// group of one sender's recipients, and is stored as the job's `owner`.
pub(crate) async fn pending_by_lane(db: &Db, queue: &str) -> Result<Vec<(Client, u64)>> {
    let select =
        "select owner, count(*) from jobs where queue = :queue and dead = 0 group by owner";
    db.all(sql!(select, queue)).await
}
