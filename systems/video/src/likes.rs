//! A video's like count is updated once for many likes (write-behind), so that the likes do not all
//! wait for the lock on the video's row.
//!
//! The like itself is stored immediately. The queue only holds the ids of videos, so a crash loses
//! nothing.

use std::time::Duration;

use common::Error;
use common::db::{Db, DbError};
use voussoir::cache::write_behind::{self, BatchError, Write, WriteBehind};

use crate::db;
use crate::ids::VideoId;

/// The maximum number of videos in the queue.
const CAPACITY: u32 = 65_536;

/// The timeout for updating the last counts at shutdown. It is short, because the next start
/// catches up on the rest.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The queue of videos whose like count needs to be updated.
pub(crate) type LikeCounts = WriteBehind<VideoId, ()>;

/// Creates the queue, and fills it with the videos that have uncounted likes, for example because a
/// node has crashed.
pub(crate) async fn counts(db: &Db) -> Result<LikeCounts, Error> {
    // Flush once per second. That is often enough for the counts to look current, and it lets many
    // likes of a popular video share one update.
    let counts = WriteBehind::builder()
        // Let other videos pass one whose row is locked.
        .unordered()
        .interval(Duration::from_secs(1))
        .capacity(CAPACITY as usize)
        .build(Sums(db.clone()), tokio::spawn)?;

    // Load no more videos than the queue can hold, because an error from `put` would prevent the
    // node from starting. Any further video is counted after its next like, or at a later start.
    for video in db::likes::uncounted(db, CAPACITY).await? {
        counts.put(video, ())?;
    }
    Ok(counts)
}

/// Updates the queued counts at shutdown, and logs the videos whose counts stay behind.
pub(crate) async fn close(counts: &LikeCounts) {
    let Err(error) = counts.close(CLOSE_TIMEOUT).await else { return };
    tracing::warn!(%error, "cannot update all like counts");

    let unwritten = error.unwritten.iter().map(|write| &write.key);
    for video in unwritten.chain(error.abandoned.iter().map(|write| &write.key)) {
        tracing::warn!(%video, "like count not updated");
    }
}

struct Sums(Db);

impl write_behind::Store<VideoId, ()> for Sums {
    type Error = DbError;

    async fn write_batch(&self, writes: &[Write<VideoId, ()>]) -> Result<(), BatchError<DbError>> {
        for write in writes {
            db::likes::count(&self.0, &write.key).await?;
        }
        Ok(())
    }

    fn is_permanent(error: &DbError) -> bool {
        error.is_bad_row()
    }
}
