//! Follows the published videos on each node: their titles for the search, and the popular ones for the cache.

use std::time::Duration;

use common::store::StoreError;
use common::{Error, Store};
use tokio::task::spawn_blocking;
use voussoir::trie::{Fold, Index, Suggester};

use crate::edge::Edge;
use crate::tables::videos::{self, PAGE, Video};

/// The time between two looks for changes.
const POLL: Duration = Duration::from_secs(2);

/// A search reads each title that has changed since the last compaction.
const MAX_CHANGES: usize = 5000;

#[derive(Clone)]
pub(crate) struct Catalog {
    store: Store,
    /// The weight of a title is its number of likes.
    titles: Suggester,
}

impl Catalog {
    pub(crate) fn new(store: Store) -> Result<Self, Error> {
        let titles = Index::builder().fold(Fold::ALL).terms(true).build()?;
        Ok(Self { store, titles: Suggester::new(titles) })
    }

    /// Returns the most liked videos whose titles contain all words. The last word may be incomplete.
    pub(crate) async fn search(&self, words: &str) -> Result<Vec<Video>, StoreError> {
        let titles: Vec<_> =
            self.titles.reader().search(words).take(2 * PAGE).map(|hit| hit.display()).collect();
        let mut found = Vec::new();
        for title in titles {
            let videos = videos::with_title(&self.store, &title).await?;
            // A deleted video leaves no row that `follow` could see.
            if videos.is_empty() {
                let _ = self.titles.remove(&title);
            }
            found.extend(videos);
            if found.len() >= PAGE {
                break;
            }
        }
        found.truncate(PAGE);
        Ok(found)
    }

    /// Applies all changes, and never returns.
    pub(crate) async fn follow(self, edge: Edge) {
        let mut seen = 0;
        loop {
            if let Err(error) = self.catch_up(&mut seen, &edge).await {
                tracing::warn!(%error, "cannot read the new videos");
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn catch_up(&self, seen: &mut i64, edge: &Edge) -> Result<(), Error> {
        let before = *seen;
        while let changes @ [_, ..] = &videos::changes(&self.store, *seen).await?[..] {
            for (number, title, likes) in changes {
                // Folding can make a title too long for the index. The other titles must not wait for it.
                let _ = self.titles.upsert(title, likes.unsigned_abs());
                *seen = *number;
            }
        }
        if self.titles.reader().changes() > MAX_CHANGES {
            let titles = self.titles.clone();
            let (index, checkpoint) = spawn_blocking(move || titles.compact()).await??;
            self.titles.swap(index, checkpoint)?;
        }
        if *seen > before {
            for video in videos::popular(&self.store).await? {
                edge.preload(&video).await;
            }
        }
        Ok(())
    }
}
