//! The queries for uploads and their parts. Together, the parts form the original video file, so
//! their rows are kept for as long as that file is needed.

use common::db::{self, Db, Tx, sql};

use super::Result;
use crate::ids::{UserName, VideoId};

#[derive(Clone, Debug)]
pub(crate) struct Upload {
    pub(crate) video: VideoId,
    pub(crate) owner: UserName,
    /// The announced size of the file. Like `received`, it is in bytes.
    pub(crate) length: u64,
    pub(crate) received: u64,
    pub(crate) parts: u32,
    /// The `Upload-Metadata` header.
    pub(crate) metadata: String,
    /// The URL origin (scheme, host, and port) that the owner used to reach this service.
    pub(crate) origin: String,
}

db::from_row!(Upload { video, owner, length, received, parts, metadata, origin });

/// Adds an upload and its video. The upload's full announced length counts against the owner's
/// quota from the start. The caller must hold the owner's lock.
///
/// Until the video is published, its `number` only orders it among its owner's videos. Taking the
/// number from the counter that all users share would make their uploads wait for each other.
pub(crate) async fn insert(tx: &mut Tx, upload: &Upload, title: &str) -> Result<()> {
    let Upload { video, owner, length, metadata, origin, .. } = upload;

    let insert_video = sql!(
        "insert into videos(id, owner, title, state, size, number)
         select :video, :owner, :title, 'uploading', :length, coalesce(max(number), 0) + 1
         from videos where owner = :owner",
        video,
        owner,
        title,
        length
    );
    tx.execute(insert_video).await?;

    let insert_upload = sql!(
        "insert into uploads(video, length, metadata, origin)
         values (:video, :length, :metadata, :origin)",
        video,
        length,
        metadata,
        origin
    );
    tx.execute(insert_upload).await.map(drop)
}

pub(crate) async fn find(db: &Db, video: &VideoId, owner: &UserName) -> Result<Option<Upload>> {
    db.optional(sql!(
        "select video, owner, length, received, parts, metadata, origin
         from uploads join videos on id = video where video = :video and owner = :owner",
        video,
        owner
    ))
    .await
}

/// Appends the part that covers the bytes from `start` to `end`. Returns `false` if the upload has
/// been deleted, or if `start` is no longer the number of bytes received.
pub(crate) async fn append(
    tx: &mut Tx,
    video: &VideoId,
    object: &str,
    start: u64,
    end: u64,
) -> Result<bool> {
    // Lock the video before the upload, in the same order as a deletion, to avoid a deadlock.
    tx.optional::<VideoId>(sql!("select id from videos where id = :video for update", video))
        .await?;

    let advance = sql!(
        "update uploads set received = :end, parts = parts + 1
         where video = :video and received = :start",
        video,
        start,
        end
    );
    if tx.execute(advance).await? == 0 {
        return Ok(false);
    }

    let insert = sql!(
        "insert into parts(video, start, object) values (:video, :start, :object)",
        video,
        start,
        object
    );

    tx.execute(insert).await?;
    Ok(true)
}

/// Returns the names of the objects that make up the uploaded file, in order.
pub(crate) async fn parts(db: &Db, video: &VideoId) -> Result<Vec<String>> {
    db.all(sql!("select object from parts where video = :video order by start", video)).await
}

/// Deletes the rows of the uploaded file's parts, so that the next `cleanup::sweep` deletes their
/// objects.
pub(crate) async fn delete_parts(tx: &mut Tx, video: &VideoId) -> Result<()> {
    tx.execute(sql!("delete from parts where video = :video", video)).await.map(drop)
}
