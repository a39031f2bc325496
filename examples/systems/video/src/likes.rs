//! Updates the number of a video's likes later, so that people who like the same video do not wait for its row.
//!
//! The like itself is stored at once. The queue only holds the ids of videos, so a crash loses nothing.

use std::time::Duration;

use common::{Error, Store};
use tokio::time::timeout;
use voussoir::cache::write_behind::{self, BatchError, Write, WriteBehind};

use crate::id::Id;
use crate::tables::likes;

const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) type LikeCounts = WriteBehind<Id, ()>;

/// Creates the queue, with the videos that were in it when a node stopped.
pub(crate) async fn counts(store: Store) -> Result<LikeCounts, Error> {
    let uncounted = likes::uncounted(&store).await?;
    let counts = WriteBehind::builder().interval(Duration::from_secs(1)).build(Table(store))?;
    for id in uncounted {
        counts.put(id, ())?;
    }
    Ok(counts)
}

struct Table(Store);

impl write_behind::Store<Id, ()> for Table {
    type Error = Error;

    async fn write_batch(&self, writes: &[Write<Id, ()>]) -> Result<(), BatchError<Error>> {
        for write in writes {
            let count = timeout(TIMEOUT, likes::count(&self.0, write.key.to_string()));
            count.await.map_err(Error::from)?.map_err(Error::from)?;
        }
        Ok(())
    }
}
