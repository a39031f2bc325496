//! The file system that `dav-server` sees. It lists entries and stores properties. All other changes only pretend
//! to succeed.

use std::future::ready;
use std::io::SeekFrom;
use std::time::SystemTime;

use bytes::{Buf, Bytes};
use dav_server::davpath::DavPath;
use dav_server::fs::{
    DavDirEntry, DavFile, DavFileSystem, DavMetaData, DavProp, FsError, FsFuture, FsResult,
    FsStream, OpenOptions, ReadDirMeta,
};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use http::StatusCode;

use super::properties;
use super::view::View;
use crate::path::FilePath;
use crate::tables::entry::Entry;
use crate::tables::{files, write};

impl DavFileSystem for View {
    fn metadata<'a>(&'a self, path: &'a DavPath) -> FsFuture<'a, Box<dyn DavMetaData>> {
        async { Ok(Box::new(self.entry(&self.path(path)?).await?) as _) }.boxed()
    }

    fn read_dir<'a>(
        &'a self,
        path: &'a DavPath,
        _: ReadDirMeta,
    ) -> FsFuture<'a, FsStream<Box<dyn DavDirEntry>>> {
        ready(self.path(path).map(|folder| listing(self.clone(), folder))).boxed()
    }

    fn open<'a>(&'a self, path: &'a DavPath, _: OpenOptions) -> FsFuture<'a, Box<dyn DavFile>> {
        async {
            // Fails before the client sends its file in vain.
            let parent = self.entry(&self.path(path)?.parent()).await?;
            if parent.is_folder() { Ok(Box::new(NoFile) as _) } else { Err(FsError::NotFound) }
        }
        .boxed()
    }

    fn create_dir<'a>(&'a self, _: &'a DavPath) -> FsFuture<'a, ()> {
        pretend()
    }

    fn remove_dir<'a>(&'a self, _: &'a DavPath) -> FsFuture<'a, ()> {
        pretend()
    }

    fn remove_file<'a>(&'a self, _: &'a DavPath) -> FsFuture<'a, ()> {
        pretend()
    }

    fn rename<'a>(&'a self, _: &'a DavPath, _: &'a DavPath) -> FsFuture<'a, ()> {
        pretend()
    }

    fn copy<'a>(&'a self, _: &'a DavPath, _: &'a DavPath) -> FsFuture<'a, ()> {
        pretend()
    }

    fn have_props<'a>(&'a self, _: &'a DavPath) -> BoxFuture<'a, bool> {
        ready(!self.tree.is_visitor).boxed()
    }

    fn get_props<'a>(&'a self, path: &'a DavPath, _: bool) -> FsFuture<'a, Vec<DavProp>> {
        async { Ok(properties::all(&self.entry(&self.path(path)?).await?)) }.boxed()
    }

    /// `dav-server` adds the result of `get_props` to each response, so a property would appear twice.
    fn get_prop<'a>(&'a self, _: &'a DavPath, _: DavProp) -> FsFuture<'a, Vec<u8>> {
        ready(Err(FsError::NotFound)).boxed()
    }

    fn patch_props<'a>(
        &'a self,
        path: &'a DavPath,
        changes: Vec<(bool, DavProp)>,
    ) -> FsFuture<'a, Vec<(StatusCode, DavProp)>> {
        async {
            let path = self.path(path)?;
            let done = changes
                .iter()
                .map(|(_, new)| (StatusCode::OK, DavProp { xml: None, ..new.clone() }));
            let done = done.collect();
            self.note(
                self.tree.write(|write| Box::pin(properties::patch(write, path, changes))).await,
            )?;
            Ok(done)
        }
        .boxed()
    }

    fn get_quota(&self) -> FsFuture<'_, (u64, Option<u64>)> {
        async {
            if self.tree.is_visitor {
                return Err(FsError::NotImplemented);
            }
            let (tree, terms) = (&self.tree, self.tree.app.terms);
            let used = self.note(write::usage(tree.store(), &tree.owner, terms).await)?;
            Ok((used.cast_unsigned(), Some(terms.quota.cast_unsigned())))
        }
        .boxed()
    }
}

/// Reads a folder page by page. In a rehearsal, folders look empty, so that `dav-server` does not walk the tree.
fn listing(view: View, folder: FilePath) -> FsStream<Box<dyn DavDirEntry>> {
    let first = (!view.is_rehearsal).then(String::new);
    let pages = stream::try_unfold((view.clone(), folder, first), async |(view, folder, after)| {
        let Some(after) = after else { return FsResult::Ok(None) };
        let page =
            view.note(files::children(view.tree.store(), &view.tree.owner, &folder, &after).await)?;
        let after = page.get(files::PAGE - 1).map(|last| last.path.name().to_owned());
        Ok(Some((stream::iter(page).map(Ok), (view, folder, after))))
    });
    Box::pin(pages.try_flatten().map_ok(move |entry| {
        *view.listed.lock() = Some(entry.clone());
        Box::new(entry) as _
    }))
}

fn pretend<'a>() -> FsFuture<'a, ()> {
    ready(Ok(())).boxed()
}

impl DavDirEntry for Entry {
    fn name(&self) -> Vec<u8> {
        self.path.name().into()
    }

    fn metadata(&self) -> FsFuture<'_, Box<dyn DavMetaData>> {
        ready(Ok(Box::new(self.clone()) as _)).boxed()
    }
}

impl DavMetaData for Entry {
    fn len(&self) -> u64 {
        self.size.cast_unsigned()
    }

    fn modified(&self) -> FsResult<SystemTime> {
        Ok(self.modified_time())
    }

    fn is_dir(&self) -> bool {
        self.is_folder()
    }

    fn etag(&self) -> Option<String> {
        (!self.is_folder()).then(|| self.content.clone())
    }
}

/// The file that `dav-server` opens for `PUT` and `LOCK`. It never gets a byte.
#[derive(Debug)]
struct NoFile;

fn unused<'a, T: Send + 'a>() -> FsFuture<'a, T> {
    ready(Err(FsError::NotImplemented)).boxed()
}

impl DavFile for NoFile {
    fn flush(&mut self) -> FsFuture<'_, ()> {
        pretend()
    }

    fn metadata(&mut self) -> FsFuture<'_, Box<dyn DavMetaData>> {
        unused()
    }

    fn write_buf(&mut self, _: Box<dyn Buf + Send>) -> FsFuture<'_, ()> {
        unused()
    }

    fn write_bytes(&mut self, _: Bytes) -> FsFuture<'_, ()> {
        unused()
    }

    fn read_bytes(&mut self, _: usize) -> FsFuture<'_, Bytes> {
        unused()
    }

    fn seek(&mut self, _: SeekFrom) -> FsFuture<'_, u64> {
        unused()
    }
}
