//! Messages as the frames that sockets send.
//!
//! The sockets of a group wake together and ask for the same messages. A cache with stampede protection (single flight)
//! gives them one query and one frame.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::ws::Utf8Bytes;
use common::Error;
use common::db::{Db, DbError};
use serde_json::Value;
use voussoir::cache::Cache;

use super::protocol;
use crate::db::messages;
use crate::failover::Failover;
use crate::ids::{ConversationId, Seq};
use crate::subscription::Channel;

const CACHE_BYTES: u64 = 32 << 20;

/// An estimate of the memory for a key and its entry.
const ENTRY_BYTES: u64 = 200;

pub(crate) struct Frames {
    db: Db,
    failover: Arc<Failover>,
    /// Messages never change, so only a failover makes a frame stale.
    cache: Cache<(ConversationId, RangeInclusive<Seq>), Utf8Bytes>,
}

impl Frames {
    pub(crate) fn new(db: &Db, failover: &Arc<Failover>) -> Result<Self, Error> {
        let cache = Cache::builder(CACHE_BYTES)
            .weigher(|_, frame: &Utf8Bytes| ENTRY_BYTES + frame.len() as u64)
            .ttl(Duration::from_secs(10))
            .build()?;
        Ok(Self { db: db.clone(), failover: Arc::clone(failover), cache })
    }

    pub(crate) fn clear(&self) {
        self.cache.clear();
    }

    pub(super) async fn get(
        &self,
        channel: &Channel,
        range: RangeInclusive<Seq>,
    ) -> Result<Utf8Bytes, Error> {
        let load = |(id, range): (ConversationId, RangeInclusive<Seq>)| async move {
            let publications = self.publications(&id, range.clone()).await?;
            // Only a failover leaves a gap. The client must not get the rest as if nothing were missing.
            if publications.len() != (range.start().0..=range.end().0).count() {
                self.failover.report_loss();
                return Err(DbError::NoRow);
            }

            let push = |publication| protocol::push(channel, "pub", publication);
            Ok(publications.iter().map(push).collect::<Vec<_>>().join("\n").into())
        };
        Ok(self.cache.get_or_load_scoped(&(channel.conversation.clone(), range), load).await?)
    }

    /// Reads messages without the cache.
    pub(super) async fn publications(
        &self,
        id: &ConversationId,
        range: RangeInclusive<Seq>,
    ) -> Result<Vec<Value>, DbError> {
        let messages = messages::range(&self.db, id, range).await?;
        if let Some(last) = messages.last() {
            self.failover.witness(id, last.seq, last.at);
        }
        Ok(messages.iter().map(protocol::publication).collect())
    }
}
