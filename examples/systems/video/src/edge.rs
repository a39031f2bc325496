//! The cache between viewers and objects. However many viewers ask for a segment, it is read once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::body::Bytes;
use common::{Error, Objects, Problem, Store};
use voussoir::cache::{Cache, LoadError};

use crate::id::Id;
use crate::problems::unknown;
use crate::tables::videos::{self, Video};

/// The cache holds files in blocks of this size. Most segments fit into one, and a whole film needs no more memory
/// for each download.
pub(crate) const BLOCK: u64 = 2 << 20;

/// Each shard of the cache must have room for a block.
const MIN_CAPACITY: u64 = 64_000_000;

/// The memory of an entry without its content, roughly.
const OVERHEAD: u64 = 256;

/// The time for which other nodes still send the files of a deleted video.
const PUBLISHED_FOR: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(crate) struct Block {
    pub(crate) bytes: Bytes,
    pub(crate) file_size: u64,
}

#[derive(Clone)]
pub(crate) struct Edge {
    store: Store,
    objects: Objects,
    /// The published attempt of each video.
    published: Cache<Id, Id>,
    blocks: Cache<(Arc<str>, u64), Block>,
    reads: Arc<AtomicU64>,
}

impl Edge {
    pub(crate) fn new(store: Store, objects: Objects, capacity: u64) -> Result<Self, Error> {
        if capacity < MIN_CAPACITY {
            return Err(format!("invalid --cache {capacity}: expected at least 64MB").into());
        }
        let weigh = |_: &_, block: &Block| OVERHEAD + block.bytes.len() as u64;
        Ok(Self {
            store,
            objects,
            published: Cache::builder(100_000).ttl(PUBLISHED_FOR).build()?,
            blocks: Cache::builder(capacity).weigher(weigh).build()?,
            reads: Arc::default(),
        })
    }

    /// Returns the attempt whose files viewers may get.
    pub(crate) async fn published(&self, id: &Id) -> Result<Id, Problem> {
        let load = |id| {
            let store = self.store.clone();
            async move {
                let video = videos::find(&store, &id).await?.filter(Video::is_ready);
                video.and_then(|video| video.attempt).ok_or_else(|| unknown("video"))
            }
        };
        self.published.get_or_load_async(id, load).await.map_err(problem)
    }

    pub(crate) async fn block(&self, object: Arc<str>, number: u64) -> Result<Block, Problem> {
        let load = |(object, number): (Arc<str>, u64)| {
            let objects = self.objects.clone();
            self.reads.fetch_add(1, Ordering::Relaxed);
            async move {
                let range = number * BLOCK..(number + 1) * BLOCK;
                let (bytes, file_size) = objects.get_range(&object, range).await?;
                Ok(Block { bytes, file_size })
            }
        };
        let block = self.blocks.get_or_load_async(&(object, number), load).await;
        block.map_err(problem)
    }

    /// Loads the start of a video before a viewer asks for it.
    pub(crate) async fn preload(&self, video: &Video) {
        let (Some(files), Some(media)) = (video.files(), &video.media) else { return };
        for file in media.first_files() {
            // After a failure, the first viewer loads the file.
            let _ = self.block(format!("{files}/{file}").into(), 0).await;
        }
    }

    /// Stops this node from sending a video that is no longer published.
    pub(crate) fn withdraw(&self, id: &Id) {
        self.published.remove(id);
    }

    /// Returns how often the cache has read from the objects.
    pub(crate) fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }
}

fn problem(error: LoadError<Problem>) -> Problem {
    error.into_loader_error(Problem::unavailable)
}
