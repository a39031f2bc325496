//! Removes the metadata from pictures and videos, so that they do not tell where they were taken.
//!
//! [`without_metadata`] cleans an upload, and `Stored` a file that an earlier program has stored as
//! it was. [`Format`] does the work for both.

mod format;
#[cfg(feature = "objects")]
mod stored;

use std::pin::Pin;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use http::StatusCode;
use tokio::sync::Semaphore;

pub use self::format::{Format, MediaError, SIGNATURE_LENGTH};
#[cfg(feature = "objects")]
pub use self::stored::{Cleaning, Stored};
use crate::Problem;

/// Limits the files that are being cleaned, each of which needs a thread and a second copy.
static CLEANING: Semaphore = Semaphore::const_new(2);

impl From<MediaError> for Problem {
    fn from(error: MediaError) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid-picture", error.to_string())
    }
}

/// Returns the content of an upload, without its metadata if it has one of the [formats](Format).
/// Such a file is held in memory until it is complete, so the caller must limit the size and the
/// number of uploads. Any other content passes through as it arrives.
///
/// Formats are recognized by their content. But if `media_type` announces a picture or a video, and
/// its format cannot be cleaned, the stream fails with a [`MediaError`], as for a damaged file.
pub fn without_metadata<E: From<Problem>>(
    media_type: &str,
    content: impl Stream<Item = Result<Bytes, E>>,
) -> impl Stream<Item = Result<Bytes, E>> {
    let media_type = media_type.to_owned();

    let cleaned = async move {
        let mut rest = Box::pin(content.fuse());
        let mut file = Vec::new();
        read_until(SIGNATURE_LENGTH, &mut file, rest.as_mut()).await?;

        let start = match Format::of_upload(&media_type, &file).map_err(Problem::from)? {
            Some(format) => {
                read_until(usize::MAX, &mut file, rest.as_mut()).await?;
                on_thread(move || format.clean(file)).await?.map_err(Problem::from)?
            }
            None => file.into(),
        };
        Ok::<_, E>(stream::iter([Ok(start)]).chain(rest))
    };
    stream::once(cleaned).try_flatten()
}

/// Appends to `file` until it has at least `length` bytes, or `content` ends.
async fn read_until<E>(
    length: usize,
    file: &mut Vec<u8>,
    mut content: Pin<&mut impl Stream<Item = Result<Bytes, E>>>,
) -> Result<(), E> {
    while file.len() < length
        && let Some(piece) = content.try_next().await?
    {
        file.extend_from_slice(&piece);
    }
    Ok(())
}

async fn on_thread<T: Send + 'static>(
    clean: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    let permit = CLEANING.acquire().await.map_err(Problem::unavailable)?;
    let cleaned = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        clean()
    });
    cleaned.await.map_err(Problem::unavailable)
}
