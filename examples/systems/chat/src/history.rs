//! Reads messages in the form in which clients get them.

use std::ops::RangeInclusive;
use std::time::Duration;

use axum::extract::ws::Utf8Bytes;
use common::store::StoreError;
use common::{Error, Store};
use serde_json::{Value, json};
use voussoir::cache::Cache;

use crate::id::Id;
use crate::protocol::Channel;
use crate::tables::messages::{self, Message};

const CACHE_BYTES: u64 = 32 << 20;

/// An estimate of the memory for a key and its entry.
const ENTRY_BYTES: u64 = 200;

pub(crate) struct History {
    store: Store,
    /// Messages never change, so a frame is never stale.
    frames: Cache<(Id, RangeInclusive<i64>), Utf8Bytes>,
}

impl History {
    pub(crate) fn new(store: Store) -> Result<Self, Error> {
        let frames = Cache::builder(CACHE_BYTES)
            .weigher(|_, frame: &Utf8Bytes| ENTRY_BYTES + frame.len() as u64)
            .ttl(Duration::from_secs(10));
        Ok(Self { store, frames: frames.build()? })
    }

    /// Returns a frame with these messages. The sockets of a group ask for the same numbers at the same time,
    /// and share one query.
    pub(crate) async fn frame(
        &self,
        id: &Id,
        numbers: RangeInclusive<i64>,
    ) -> Result<Utf8Bytes, Error> {
        let store = self.store.clone();
        let load = |(id, numbers)| async move {
            let (publications, channel) =
                (publications(&store, &id, numbers).await?, Channel::Chat(id));
            let lines: Vec<_> =
                publications.iter().map(|message| channel.push("pub", message)).collect();
            Ok::<_, StoreError>(lines.join("\n").into())
        };
        Ok(self.frames.get_or_load_async(&(id.clone(), numbers), load).await?)
    }
}

pub(crate) async fn publications(
    store: &Store,
    id: &Id,
    numbers: RangeInclusive<i64>,
) -> Result<Vec<Value>, StoreError> {
    let publication = |Message { seq, sender, data, at }| {
        let tags = json!({ "at": at.to_string() });
        json!({ "offset": seq, "data": data, "info": { "user": sender }, "tags": tags })
    };
    Ok(messages::range(store, id, numbers).await?.into_iter().map(publication).collect())
}
