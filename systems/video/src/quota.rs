//! A user's storage usage is the total size of the videos that the user can see and delete.
//!
//! At first, a video counts with the announced length of its upload. Once it is published, it
//! counts with the size of its transcoded files. A file that cannot be processed does not count.
//! There is no separate counter that a failure could leave too high.

use common::db::{DbError, Tx};

use crate::db;
use crate::ids::{UserName, VideoId};

#[derive(Clone, Copy)]
pub(crate) struct Quota {
    /// The maximum total size of a user's videos, in bytes.
    pub(crate) limit: u64,
}

impl Quota {
    /// Creates a quota. The limit is capped, so that sums of sizes cannot overflow the database's
    /// integers.
    pub(crate) fn new(limit: u64) -> Self {
        Self { limit: limit.min(1 << 61) }
    }

    /// Returns how many bytes of the owner's quota are available for this video. Locks the owner,
    /// so that the owner's other videos cannot grow until the transaction ends.
    pub(crate) async fn available(
        self,
        tx: &mut Tx,
        owner: &UserName,
        video: &VideoId,
    ) -> Result<u64, DbError> {
        db::lock_user(tx, owner).await?;
        let used = db::videos::size_of_others(tx, owner, video).await?;
        Ok(self.limit.saturating_sub(used))
    }
}
