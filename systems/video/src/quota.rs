//! Design 8: the space of a user is the sum of the videos that the user can see and delete.
//!
//! A video takes the announced length of its upload at first, and the size of its renditions once it is published. A
//! file that cannot be processed takes nothing. There is no separate counter that a failure could leave too high.

use common::db::{DbError, Tx};

use crate::db;
use crate::ids::{UserName, VideoId};

#[derive(Clone, Copy)]
pub(crate) struct Quota {
    /// In bytes.
    pub(crate) limit: u64,
}

impl Quota {
    /// Creates a quota. Its bound keeps all sums within the range of the database.
    pub(crate) fn new(limit: u64) -> Self {
        Self { limit: limit.min(1 << 61) }
    }

    /// Returns the bytes that a video may take. The owner's other videos cannot grow until the transaction ends.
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
