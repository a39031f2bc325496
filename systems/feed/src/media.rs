//! Images and videos, in a directory or in S3.
//!
//! A file's database row is inserted before its object is written, and removed only after the
//! object is deleted. A crash therefore leaves no orphaned objects, except during the first
//! download of an older file (see [`Stored::respond`]).

use axum::body::Bytes;
use axum::response::Response;
use common::accounts::random_token;
use common::db::{DbError, Tx};
use common::media::Stored;
use common::objects::{Layout, is_hex};
use common::quota::Quota;
use common::{Db, Error, Objects, problem};
use futures_util::{Stream, StreamExt, stream};
use http::HeaderMap;
use serde::{Deserialize, Serialize};
use voussoir::breaker::{Bulkhead, BulkheadPermit};

use crate::db;
use crate::error::{FeedError, Result};
use crate::ids::IdQueue;
use crate::options::Options;
use crate::user::UserId;

const LAYOUT: Layout =
    Layout { system: "feed", is_own: |parts| matches!(parts, [token] if is_hex(token, 32)) };

common::db::id!(pub(crate) MediaId);

#[derive(Serialize, Deserialize)]
pub(crate) struct Media {
    pub(crate) id: MediaId,
    /// The random name of the object, which is part of its URL.
    pub(crate) name: String,
    pub(crate) content_type: String,
    pub(crate) description: String,
}

common::db::from_row!(Media { id, name, content_type, description });

pub(crate) struct MediaStore {
    pub(crate) objects: Objects,
    db: Db,
    ids: IdQueue,
    quota: Quota,
    /// Limits concurrent uploads, each of which holds a whole file in memory.
    uploads: Bulkhead,
}

impl MediaStore {
    pub(crate) async fn open(options: &Options, db: &Db, ids: &IdQueue) -> Result<Self, Error> {
        Ok(Self {
            objects: options.objects.open(&options.service, db, LAYOUT).await?,
            db: db.clone(),
            ids: ids.clone(),
            quota: Quota::new(options.quota),
            // Allow four uploads per user, because apps upload a post's (up to) four files
            // concurrently. The total of 16 bounds memory use.
            uploads: Bulkhead::builder(16).max_per_key(4).build(),
        })
    }

    /// Returns a permit to hold during an upload, or fails if too many uploads are running.
    pub(crate) fn admit(&self, owner: UserId) -> Result<BulkheadPermit> {
        let permit = self.uploads.for_key(&owner).try_acquire();
        permit.map_err(|error| problem::busy("uploads", error).into())
    }

    /// Stores a cleaned file, which stays hidden until the caller completes its database row with
    /// [`db::media::save`].
    pub(crate) async fn store(
        &self,
        owner: UserId,
        content_type: &str,
        content: impl Stream<Item = Result<Bytes>> + Unpin,
    ) -> Result<Media> {
        self.quota.check(&self.db, &owner.to_string(), 0).await?;

        let name = random_token();
        let turn = self.ids.turn().await?;
        let mut tx = self.db.begin().await?;
        let id = MediaId(turn.next_id(&mut tx).await?);
        db::media::insert(&mut tx, id, owner, &name).await?;
        tx.commit().await?;

        // Charge the quota at the end of the stream, when we know the size. If the charge fails,
        // the stream fails, and the object is never completed.
        let charged = stream::try_unfold((content, 0), |(mut content, size)| async move {
            match content.next().await.transpose()? {
                Some(piece) => {
                    let size = size + piece.len() as u64;
                    Ok(Some((piece, (content, size))))
                }
                None => self.charge(id, owner, size).await.map(|()| None),
            }
        });
        self.objects.put_stream(&name, charged).await?;

        Ok(Media { id, name, content_type: content_type.to_owned(), description: String::new() })
    }

    async fn charge(&self, id: MediaId, owner: UserId, size: u64) -> Result<()> {
        let mut tx = self.db.begin().await?;
        db::media::set_size(&mut tx, id, size).await?;
        self.quota.charge(&mut tx, &owner.to_string(), size).await?;
        Ok(tx.commit().await?)
    }

    /// Answers a request for a file, or for a range of it.
    pub(crate) async fn respond(&self, name: String, request: &HeaderMap) -> Result<Response> {
        let found = db::media::named(&self.db, &name).await?;
        let (media_type, cleaning) = found.ok_or(FeedError::NotFound("file"))?;

        let file = Stored { object: name.clone(), media_type, cleaning, is_own: false };
        let record = move |cleaning| db::media::set_cleaning(&name, cleaning);
        Ok(file.respond(&self.objects, &self.db, request, record).await?)
    }

    /// Discards an upload whose request has failed. The owner never learns the upload's id, and so
    /// could not use it anyway.
    pub(crate) async fn abandon(&self, id: MediaId) -> Result<(), DbError> {
        let mut tx = self.db.begin().await?;
        self.discard(&mut tx, id).await?;
        tx.commit().await
    }

    /// Hides a file, and releases its bytes from the owner's quota.
    /// [`delete_unused`](Self::delete_unused) deletes the file later.
    pub(crate) async fn discard(&self, tx: &mut Tx, id: MediaId) -> Result<(), DbError> {
        if let Some((owner, size @ 1..)) = db::media::discard(tx, id).await? {
            self.quota.release(tx, &owner.to_string(), size).await?;
        }
        Ok(())
    }

    /// Deletes the files of deleted posts, and the uploads that were not attached to a post within
    /// 24 hours.
    pub(crate) async fn delete_unused(&self) -> Result<()> {
        loop {
            let mut tx = self.db.begin().await?;
            let Some((id, name)) = db::media::lock_expired(&mut tx).await? else { return Ok(()) };
            self.discard(&mut tx, id).await?;
            tx.commit().await?;

            self.objects.delete(&name).await?;
            db::media::delete(&self.db, id).await?;
        }
    }
}
