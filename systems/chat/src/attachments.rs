//! Images, videos, and voice notes. They travel over HTTP, so that they do not delay messages.
//!
//! An attachment's content is in the object store, and a database row charges its size to the
//! owner's quota. No transaction covers both, so the row is the source of truth, and a cleanup job
//! deletes the object if it has no row. We enqueue that job before an upload begins, and in the
//! same transaction as each deletion. A crash between any two steps therefore leaves no
//! object behind, except during the first download of an older file (see `Stored::respond`).

use std::time::Duration;

use axum::body::Bytes;
use axum::response::Response;
use common::db::{Db, DbError, Tx};
use common::jobs::{self, Job, JobError, Jobs, NewJob, QueueOptions};
use common::media::Stored;
use common::objects::{Layout, Objects};
use common::quota::{Quota, QuotaError};
use common::{Error, time};
use futures_util::Stream;
use http::HeaderMap;
use serde::{Deserialize, Serialize};

use crate::db::attachments::{self, Attachment, Freed};
use crate::error::{Result, unknown_attachment};
use crate::ids::{AttachmentId, ConversationId, UserName, is_attachment};
use crate::options::Options;

/// The time after which an upload that no message refers to is deleted. Even the slowest upload
/// takes less.
const KEEP_UNSENT: Duration = Duration::from_hours(24);

const LAYOUT: Layout = Layout {
    system: "chat",
    is_own: |parts| matches!(parts, ["attachments", id] if is_attachment(id)),
};

/// A job that deletes an attachment's row unless a message refers to the attachment. If the
/// attachment then has no row, the job also deletes its content from the object store.
#[derive(Serialize, Deserialize)]
struct CleanUp(AttachmentId);

impl Job for CleanUp {
    const QUEUE: &str = "attachments";

    fn frees_space(&self) -> bool {
        true
    }
}

pub(crate) struct Upload<'a> {
    pub(crate) owner: &'a UserName,
    pub(crate) conversation: ConversationId,
    pub(crate) media_type: String,
    /// The size in bytes that the client has announced, or 0 if it has announced none.
    pub(crate) announced: u64,
}

#[derive(Clone)]
pub(crate) struct Attachments {
    db: Db,
    objects: Objects,
    pub(crate) quota: Quota,
}

impl Attachments {
    pub(crate) async fn open(options: &Options, db: &Db, jobs: &Jobs) -> Result<Self, Error> {
        let attachments = Self {
            db: db.clone(),
            objects: options.objects.open(&options.service, db, LAYOUT).await?,
            quota: Quota::new(options.quota),
        };

        let worker = attachments.clone();
        // With the default backoff, 100 attempts outlast an S3 outage of eight hours.
        let queue = QueueOptions { workers: 4, attempts: 100, ..QueueOptions::default() };
        jobs.spawn(queue, move |CleanUp(id), _| worker.clone().clean_up(id));

        Ok(attachments)
    }

    /// Stores an upload, whose `content` has already lost its metadata.
    pub(crate) async fn add(
        &self,
        upload: Upload<'_>,
        content: impl Stream<Item = Result<Bytes>>,
    ) -> Result<AttachmentId> {
        let Upload { owner, conversation, media_type, announced } = upload;
        self.quota.check(&self.db, owner.as_str(), announced).await?;

        let id = AttachmentId::random();
        let mut tx = self.db.begin().await?;
        jobs::enqueue(&mut tx, NewJob::new(&CleanUp(id.clone())).delay(KEEP_UNSENT)).await?;
        tx.commit().await?;

        let size = self.objects.put_stream(&object(&id), content).await?;
        let attachment = Attachment { id, conversation, media_type, size, at: time::now() };

        let inserted = self.insert(owner, &attachment).await;
        // If the upload exceeds the quota, delete its object now instead of waiting a day for the
        // cleanup job. After any other error, keep the object, because its row may have been
        // committed.
        if let Err(QuotaError::Exceeded { .. }) = inserted
            && let Err(error) = self.objects.delete(&object(&attachment.id)).await
        {
            tracing::warn!(%error, "cannot delete an upload that exceeds the quota yet");
        }
        inserted?;
        Ok(attachment.id)
    }

    /// Answers a request for the content, or for a range of it.
    pub(crate) async fn respond(
        &self,
        conversation: &ConversationId,
        id: AttachmentId,
        reader: &UserName,
        request: &HeaderMap,
    ) -> Result<Response> {
        let found = attachments::find(&self.db, conversation, &id).await?;
        let (owner, media_type, cleaning) = found.ok_or_else(unknown_attachment)?;

        let file = Stored { object: object(&id), media_type, cleaning, is_own: owner == *reader };
        let record = move |cleaning| attachments::set_cleaning(&id, cleaning);
        file.respond(&self.objects, &self.db, request, record).await
    }

    /// Deletes an attachment of this owner. The messages that refer to it stay.
    pub(crate) async fn delete(&self, owner: &UserName, id: &AttachmentId) -> Result<()> {
        let mut tx = self.db.begin().await?;
        let freed = attachments::delete_own(&mut tx, id, owner).await?;
        self.release(&mut tx, freed.ok_or_else(unknown_attachment)?).await?;

        jobs::enqueue(&mut tx, &CleanUp(id.clone())).await?;
        Ok(tx.commit().await?)
    }

    async fn insert(&self, owner: &UserName, attachment: &Attachment) -> Result<(), QuotaError> {
        let mut tx = self.db.begin().await?;
        self.quota.charge(&mut tx, owner.as_str(), attachment.size).await?;
        attachments::insert(&mut tx, owner, attachment).await?;
        Ok(tx.commit().await?)
    }

    async fn release(&self, tx: &mut Tx, freed: Freed) -> Result<(), DbError> {
        self.quota.release(tx, freed.owner.as_str(), freed.size).await
    }

    async fn clean_up(self, id: AttachmentId) -> Result<(), JobError> {
        let mut tx = self.db.begin().await?;
        if let Some(freed) = attachments::delete_unsent(&mut tx, &id).await? {
            self.release(&mut tx, freed).await?;
        }
        let is_needed = attachments::exists(&mut tx, &id).await?;
        tx.commit().await?;

        if is_needed {
            return Ok(());
        }

        // A restored database is not allowed to delete objects until the operator passes
        // `--take-over-objects`, so try again later.
        if !self.objects.is_owned() {
            return Err(JobError::postpone(Duration::from_hours(1)));
        }
        Ok(self.objects.delete(&object(&id)).await?)
    }
}

fn object(id: &AttachmentId) -> String {
    format!("attachments/{id}")
}
