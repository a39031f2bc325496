//! The clip of the demo. It is transcoded already, so it plays without ffmpeg. `sample/make.sh` creates it.

use axum::body::Bytes;
use common::{Error, Objects, Store};
use futures_util::future::try_join_all;
use include_dir::{Dir, include_dir};

use crate::id::Id;
use crate::tables::videos;

static FILES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/sample/clip");
const MEDIA: &str = include_str!("../sample/media.json");

/// Adds the clip to a new database. It does not come back after its owner deletes it.
pub(crate) async fn add(store: &Store, objects: &Objects) -> Result<(), Error> {
    if !videos::is_unused(store).await? {
        return Ok(());
    }
    let (id, attempt) = (Id::known("sample"), Id::known("1"));
    let files = FILES.files().map(|file| {
        let name = format!("{}/{}", id.files(&attempt), file.path().display());
        async move { objects.put(&name, Bytes::from_static(file.contents())).await }
    });
    try_join_all(files).await?;
    Ok(videos::add_ready(store, [&id, &attempt], ["ada", "Test picture", MEDIA]).await?)
}
