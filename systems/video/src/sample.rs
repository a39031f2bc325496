//! The demo's sample clip, which `sample/make.sh` creates. It is already transcoded, so it plays
//! without ffmpeg.

use axum::body::Bytes;
use common::db::Db;
use common::{Error, Objects};
use futures_util::future::try_join_all;
use include_dir::{Dir, include_dir};

use crate::db;
use crate::ids::{AttemptId, UserName, VideoId};

static FILES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/sample/clip");
const MEDIA: &str = include_str!("../sample/media.json");

/// Adds the sample clip if no video has ever been published in this database. The clip counts as a
/// published video, so it does not come back after its owner deletes it.
pub(crate) async fn add(db: &Db, objects: &Objects) -> Result<(), Error> {
    if !db::videos::is_unused(db).await? {
        return Ok(());
    }

    let id = VideoId::try_from("sample".to_owned())?;
    let attempt = AttemptId::try_from("1".to_owned())?;
    let files = FILES.files().map(|file| {
        let name = format!("{}/{}", id.files(&attempt), file.path().display());
        async move { objects.put(&name, Bytes::from_static(file.contents())).await }
    });
    try_join_all(files).await?;

    let owner = UserName::try_from("ada".to_owned())?;
    let media = serde_json::from_str(MEDIA)?;
    Ok(db::videos::insert_ready(db, &id, &attempt, &owner, "Test picture", media).await?)
}
