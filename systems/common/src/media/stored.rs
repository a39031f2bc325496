//! Serves stored attachments, and cleans those of earlier programs on their first download.
//!
//! The cleaned file replaces the object, and the attachment's row then records the result, so later
//! downloads cost nothing extra. Cleaning a file again does not change it. Several nodes may
//! therefore clean the same file, and the next download repeats the work after a crash.

use std::pin::pin;

use axum::response::Response;
use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, StatusCode};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{Format, MediaError, on_thread, read_until};
use crate::db::{self, Sql};
use crate::objects::{Download, ObjectError};
use crate::{Db, Objects, Problem};

/// The total size of the stored files that a node holds in memory, in bytes.
const MAX_BYTES: u32 = 128 << 20;

static MEMORY: Semaphore = Semaphore::const_new(MAX_BYTES as usize);

/// What is known about the metadata of a stored attachment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cleaning {
    /// An earlier program has stored the file, and nobody has downloaded it since.
    Pending,
    /// The object can be served as it is.
    Done,
    /// The file cannot be cleaned. Its object stays as it is, and only its owner gets it.
    Refused,
}

db::text_enum!(Cleaning { Pending = "pending", Done = "done", Refused = "refused" });

/// An attachment in the object store.
#[derive(Clone, Debug)]
pub struct Stored {
    /// The name of the object.
    pub object: String,
    /// The media type with which the file is served.
    pub media_type: String,
    /// What the attachment's row says about the object.
    pub cleaning: Cleaning,
    /// Whether the reader has uploaded the file, and so gets it even if it cannot be cleaned.
    pub is_own: bool,
}

enum Outcome {
    Recorded(Cleaning),
    /// The cleaned file could not replace the object.
    Unsaved(Bytes),
}

/// A file that counts toward [`MAX_BYTES`] until its download ends.
struct Held {
    file: Bytes,
    _permit: SemaphorePermit<'static>,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.file
    }
}

impl Stored {
    /// Like [`Objects::respond`], but never sends another user's metadata.
    ///
    /// `record` returns the statement that sets the state in the attachment's row. The statement
    /// must match no row once the attachment's deletion has begun, so that a cleaned file that was
    /// written after the deletion is deleted again. If the node crashes in between, or the database
    /// or that deletion fails, the cleaned object stays, although nobody can download it.
    ///
    /// # Errors
    ///
    /// Fails with status 403 if the file cannot be cleaned.
    pub async fn respond(
        self,
        objects: &Objects,
        db: &Db,
        request: &HeaderMap,
        record: impl FnOnce(Cleaning) -> Sql + Send + 'static,
    ) -> Result<Response, Problem> {
        let outcome = if self.cleaning == Cleaning::Pending {
            let size = objects.entry(&self.object).await?.size.min(MAX_BYTES.into());
            let permit = MEMORY.acquire_many(size as u32).await.map_err(Problem::unavailable)?;

            // Finish the work even if the request times out, so that the next one succeeds.
            let work = self.clone().clean(objects.clone(), db.clone(), permit, record);
            tokio::spawn(work).await.map_err(Problem::unavailable)??
        } else {
            Outcome::Recorded(self.cleaning)
        };

        match outcome {
            Outcome::Recorded(cleaning) if cleaning == Cleaning::Done || self.is_own => {
                Ok(objects.respond(&self.object, &self.media_type, request).await?)
            }
            Outcome::Recorded(_) => {
                let detail = "This file is withheld, because it may tell where it was taken. \
                              Ask its owner to send it again as JPEG, PNG, or MP4.";
                Err(Problem::new(StatusCode::FORBIDDEN, "withheld-file", detail))
            }
            Outcome::Unsaved(file) => {
                let download = Download::new(request, file.len() as u64, &self.media_type, None);
                let range = download.range();
                Ok(download.response(file.slice(range.start as usize..range.end as usize)))
            }
        }
    }

    async fn clean(
        self,
        objects: Objects,
        db: Db,
        permit: SemaphorePermit<'static>,
        record: impl FnOnce(Cleaning) -> Sql,
    ) -> Result<Outcome, Problem> {
        let Self { object, media_type, .. } = self;
        let mut original = Vec::with_capacity(permit.num_permits());
        read_until(usize::MAX, &mut original, pin!(objects.stream(&object, None).await?)).await?;

        let replacement = on_thread(move || replacement(&media_type, &original)).await?;
        let cleaning = match &replacement {
            Ok(None) => Cleaning::Done,
            Ok(Some(file)) => {
                // The write fails on a full disk, or if this database does not own the objects.
                let content = stream::iter([Ok::<_, ObjectError>(file.clone())]);
                if let Err(error) = objects.put_stream(&object, content).await {
                    tracing::warn!(object, %error, "cannot store a cleaned attachment");
                    let held = Held { file: file.clone(), _permit: permit };
                    return Ok(Outcome::Unsaved(Bytes::from_owner(held)));
                }
                Cleaning::Done
            }
            Err(error) => {
                tracing::warn!(object, %error, "an attachment cannot be cleaned, and is withheld");
                Cleaning::Refused
            }
        };

        let statement = record(cleaning);
        match db.execute(statement).await {
            // The attachment was deleted meanwhile, and our write may have brought its object back.
            Ok(0) if matches!(replacement, Ok(Some(_))) => objects.delete(&object).await?,
            Ok(_) => {}
            Err(error) => tracing::warn!(object, %error, "the next download cleans again"),
        }
        Ok(Outcome::Recorded(cleaning))
    }
}

/// Returns the cleaned file, or `None` if the original has nothing to remove.
fn replacement(media_type: &str, original: &[u8]) -> Result<Option<Bytes>, MediaError> {
    let Some(format) = Format::of_upload(media_type, original)? else { return Ok(None) };
    let cleaned = format.clean(original.to_vec())?;
    Ok((cleaned != original).then_some(cleaned))
}
