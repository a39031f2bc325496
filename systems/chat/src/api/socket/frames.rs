//! Loads messages, and encodes them as the frames that sockets send.
//!
//! The sockets of a group wake up together and ask for the same messages. A cache with stampede
//! protection (single flight) lets them share one query and one frame. That query counts against
//! the conversation's own share of the database. If it counted against the user who happens to ask
//! first, the whole group could have to wait behind that user's other queries.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::ws::Utf8Bytes;
use common::Error;
use common::client::Client;
use common::db::{Db, DbError};
use serde_json::Value;
use voussoir::cache::Cache;

use super::protocol;
use crate::db::messages;
use crate::failover::Failover;
use crate::ids::{ConversationId, Seq};
use crate::subscription::Channel;

/// The size of the cache, which is small because only the last few seconds' messages are worth
/// keeping.
const CACHE_BYTES: u64 = 32 << 20;

/// An estimate of the memory for a key and its entry.
const ENTRY_BYTES: u64 = 200;

pub(crate) struct Frames {
    db: Db,
    failover: Arc<Failover>,
    /// The cached frames. Messages never change, so only a database failover makes a frame stale.
    cache: Cache<(ConversationId, RangeInclusive<Seq>), Utf8Bytes>,
}

impl Frames {
    pub(crate) fn new(db: &Db, failover: &Arc<Failover>) -> Result<Self, Error> {
        let cache = Cache::builder(CACHE_BYTES)
            .weigher(|_, frame: &Utf8Bytes| ENTRY_BYTES + frame.len() as u64)
            // Members who are online get a message right away, and few ask for it later, so a short
            // TTL is enough.
            .ttl(Duration::from_secs(10))
            .build()?;

        Ok(Self { db: db.clone(), failover: Arc::clone(failover), cache })
    }

    pub(crate) fn clear(&self) {
        self.cache.clear();
    }

    /// Returns a frame that many sockets need, and caches it so that they share one query.
    pub(super) async fn shared(
        &self,
        channel: &Channel,
        range: RangeInclusive<Seq>,
    ) -> Result<Utf8Bytes, Error> {
        let load = |(id, range)| {
            Client::from_stored(&format!("conversation:{id}")).scope(self.load(channel, range))
        };
        Ok(self
            .cache
            .get_or_load_scoped_async(&(channel.conversation.clone(), range), load)
            .await?)
    }

    /// Returns a frame that only one socket needs, such as a part of its backlog. The query counts
    /// against the database share of the socket's user. It bypasses the cache, so that no shared
    /// frames are evicted.
    pub(super) async fn own(
        &self,
        channel: &Channel,
        range: RangeInclusive<Seq>,
    ) -> Result<Utf8Bytes, Error> {
        Ok(self.load(channel, range).await?)
    }

    async fn load(
        &self,
        channel: &Channel,
        range: RangeInclusive<Seq>,
    ) -> Result<Utf8Bytes, DbError> {
        let publications = self.publications(&channel.conversation, range.clone()).await?;
        // If messages are missing from the range, the database has lost commits in a failover.
        // Report the loss and fail, instead of sending the client a history with a silent gap.
        if publications.len() != (range.start().0..=range.end().0).count() {
            self.failover.report_loss();
            return Err(DbError::NoRow);
        }

        let push = |publication| protocol::push(channel, "pub", publication);
        Ok(publications.iter().map(push).collect::<Vec<_>>().join("\n").into())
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
