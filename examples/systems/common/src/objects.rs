//! Pictures, videos, and other large values, in a folder or in S3.
//!
//! An object has a name such as `videos/7/1.m4s`. It is visible only when it is complete and on the disk.
//! A prefix consists of whole parts of a name: `videos/7` does not contain `videos/70/1.m4s`.

mod download;
mod error;
mod folder;

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::body::{Body, Bytes};
use axum::response::Response;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, TryStreamExt};
use http::HeaderMap;
use object_store::buffered::BufWriter;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt};
use tokio::io::AsyncWriteExt;

use crate::Error;
pub use download::{Download, safe_headers};
pub use error::ObjectError;

type Result<T, E = ObjectError> = std::result::Result<T, E>;

/// The smallest part of an upload that S3 accepts. With its 10,000 parts, an object has up to 52 GB.
const PART: usize = 5 << 20;

/// The option of systems that store objects.
#[derive(Clone, Debug, Default, clap::Args)]
#[group(skip)]
pub struct Options {
    /// Place for uploads: a folder, or `s3://bucket/prefix` with the usual `AWS_*` variables [default: in
    /// the data folder]
    #[arg(long, value_name = "URL")]
    pub objects: Option<String>,
}

impl Options {
    /// Opens the given place, or the folder `name-objects` in the data folder.
    ///
    /// # Errors
    ///
    /// Returns an error if the place cannot be used.
    pub async fn open(&self, service: &crate::Options, name: &str) -> Result<Objects, Error> {
        match self.objects.as_deref() {
            Some(url) if url.contains("://") => Objects::in_s3(url).await,
            Some(folder) => Objects::in_folder(folder.into()),
            None => Objects::in_folder(service.data.join(format!("{name}-objects"))),
        }
    }
}

/// The description of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The whole name.
    pub name: String,
    /// The size in bytes.
    pub size: u64,
    /// The time at which the object was written.
    pub modified: SystemTime,
}

impl From<ObjectMeta> for Entry {
    fn from(meta: ObjectMeta) -> Self {
        Self { name: meta.location.into(), size: meta.size, modified: meta.last_modified.into() }
    }
}

/// A place for objects. Cloning it is cheap.
#[derive(Clone, Debug)]
pub struct Objects {
    store: Arc<dyn ObjectStore>,
    folder: Option<Arc<PathBuf>>,
}

// `ObjectError` describes the errors, which are the same for all operations.
#[allow(clippy::missing_errors_doc)]
impl Objects {
    fn in_folder(folder: PathBuf) -> Result<Self, Error> {
        std::fs::create_dir_all(&folder)
            .map_err(|error| format!("cannot create the folder {}: {error}", folder.display()))?;
        let store = LocalFileSystem::new_with_prefix(&folder)?.with_fsync(true);
        Ok(Self { store: Arc::new(store), folder: Some(Arc::new(folder)) })
    }

    #[cfg(feature = "s3")]
    async fn in_s3(url: &str) -> Result<Self, Error> {
        use object_store::aws::AmazonS3Builder;
        use object_store::prefix::PrefixStore;

        let invalid = || format!("invalid place {url:?}: expected a folder or s3://bucket/prefix");
        let place = url.strip_prefix("s3://").ok_or_else(invalid)?;
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        let bucket = AmazonS3Builder::from_env().with_bucket_name(bucket).build()?;
        let store = PrefixStore::new(bucket, Path::parse(prefix)?);
        // A wrong key stops the start, and not the first upload.
        store.list(None).try_next().await.map_err(|error| format!("cannot use {url}: {error}"))?;
        Ok(Self { store: Arc::new(store), folder: None })
    }

    #[cfg(not(feature = "s3"))]
    #[allow(clippy::unused_async)]
    async fn in_s3(url: &str) -> Result<Self, Error> {
        Err(format!("cannot use {url}: build the program with `--features s3`").into())
    }

    /// Creates or replaces an object.
    pub async fn put(&self, name: &str, content: Bytes) -> Result<()> {
        self.store.put(&path(name)?, content.into()).await?;
        Ok(())
    }

    /// Like `put`, but holds at most about 15 MiB in memory. Returns the size.
    ///
    /// If the stream fails, nothing is stored, and its error is returned.
    pub async fn put_stream<E: From<ObjectError>>(
        &self,
        name: &str,
        content: impl Stream<Item = Result<Bytes, E>>,
    ) -> Result<u64, E> {
        let mut writer =
            BufWriter::with_capacity(self.store.clone(), path(name)?, PART).with_max_concurrency(2);
        let (mut content, mut size) = (pin!(content), 0);
        loop {
            let bytes = match content.try_next().await {
                Ok(Some(bytes)) => bytes,
                Ok(None) => break,
                Err(error) => {
                    // The error of the stream says more than an error of the cleanup.
                    let _ = writer.abort().await;
                    return Err(error);
                }
            };
            size += bytes.len() as u64;
            // Copies the bytes, since a short slice can keep a large buffer of the connection alive.
            writer.write_all(&bytes).await.map_err(ObjectError::from)?;
        }
        writer.shutdown().await.map_err(ObjectError::from)?;
        Ok(size)
    }

    /// Returns the content of an object.
    pub async fn get(&self, name: &str) -> Result<Bytes> {
        Ok(self.store.get(&path(name)?).await?.bytes().await?)
    }

    /// Returns a range of an object, and the size of the whole object. The range may end after the object.
    pub async fn get_range(&self, name: &str, range: Range<u64>) -> Result<(Bytes, u64)> {
        let options = GetOptions::new().with_range(Some(range));
        let object = self.store.get_opts(&path(name)?, options).await?;
        let size = object.meta.size;
        Ok((object.bytes().await?, size))
    }

    /// Returns the content of an object, or a range of it, piece by piece.
    pub async fn stream(
        &self,
        name: &str,
        range: Option<Range<u64>>,
    ) -> Result<BoxStream<'static, Result<Bytes>>> {
        if range.as_ref().is_some_and(Range::is_empty) {
            return Ok(futures_util::stream::empty().boxed());
        }
        let object = self.store.get_opts(&path(name)?, GetOptions::new().with_range(range)).await?;
        Ok(object.into_stream().err_into().boxed())
    }

    /// Returns the description of an object.
    pub async fn entry(&self, name: &str) -> Result<Entry> {
        Ok(self.store.head(&path(name)?).await?.into())
    }

    /// Answers a request for an object that is never replaced: see [`Download`].
    pub async fn respond(
        &self,
        name: &str,
        content_type: &str,
        request: &HeaderMap,
    ) -> Result<Response> {
        let meta = self.store.head(&path(name)?).await?;
        let download = Download::new(request, meta.size, content_type, meta.e_tag.as_deref());
        let content = self.stream(name, Some(download.range())).await?;
        Ok(download.response(Body::from_stream(content)))
    }

    /// Returns the objects below a prefix, in any order. The empty prefix contains all objects.
    pub fn list(&self, prefix: &str) -> BoxStream<'static, Result<Entry>> {
        match (!prefix.is_empty()).then(|| path(prefix)).transpose() {
            Ok(prefix) => self.store.list(prefix.as_ref()).map_ok(Entry::from).err_into().boxed(),
            Err(error) => futures_util::stream::iter([Err(error)]).boxed(),
        }
    }

    /// Deletes an object, if it exists.
    pub async fn delete(&self, name: &str) -> Result<()> {
        match self.store.delete(&path(name)?).await {
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            result => Ok(result?),
        }
    }

    /// Deletes all objects below a prefix, and the half-written files that a crash has left there.
    pub async fn delete_all(&self, prefix: &str) -> Result<()> {
        let prefix = path(prefix)?;
        if let Some(folder) = &self.folder {
            let folder = folder.join(prefix.as_ref());
            return blocking(move || folder::delete_all(&folder)).await;
        }
        let names = self.store.list(Some(&prefix)).map_ok(|meta| meta.location).boxed();
        Ok(self.store.delete_stream(names).map_ok(drop).try_collect().await?)
    }

    /// Deletes all half-written files that have not changed for some time.
    ///
    /// Does nothing in S3, where the bucket's rule `AbortIncompleteMultipartUpload` has this task.
    pub async fn delete_unfinished(&self, unchanged_for: Duration) -> Result<()> {
        let Some(folder) = self.folder.clone() else { return Ok(()) };
        blocking(move || folder::delete_unfinished(&folder, unchanged_for)).await
    }
}

/// Accepts only names that mean the same in all file systems and in S3, and that stay in the folder.
fn path(name: &str) -> Result<Path> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte);
    let is_valid = name.len() <= 240 && name.bytes().all(is_plain);
    // `parse` refuses `.`, `..`, and empty parts.
    let path = Path::parse(name).ok().filter(|path| is_valid && !path.as_ref().is_empty());
    path.ok_or_else(|| ObjectError::InvalidName(name.to_owned()))
}

async fn blocking(work: impl FnOnce() -> io::Result<()> + Send + 'static) -> Result<()> {
    Ok(tokio::task::spawn_blocking(work).await.map_err(io::Error::from)??)
}
