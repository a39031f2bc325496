//! The requests of WebDAV that change files.

use axum::body::Body;
use http::header::ETAG;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};

use super::mount::Mount;
use crate::error::{Error, Result};
use crate::hash::Hash;
use crate::path::FilePath;
use crate::tables::entry::{Entry, check_time};
use crate::tables::write::Write;
use crate::tree::Tree;
use crate::upload;

/// ownCloud's header for the time of a file, which rclone needs to sync in both directions.
const MTIME: HeaderName = HeaderName::from_static("x-oc-mtime");

pub(super) struct Change {
    path: FilePath,
    action: Action,
    /// The state for which `dav-server` checks the conditions of the request, if it has any. An upload takes time,
    /// so its transaction compares the state again.
    expected: Option<Seen>,
}

/// The state of the path when the request arrived.
struct Seen {
    /// `None` if the path did not exist.
    content: Option<String>,
}

enum Action {
    Put { size: Option<u64>, modified: Option<i64> },
    MakeFolder,
    Delete,
    Copy { to: FilePath, deep: bool, overwrite: bool, is_move: bool },
}

impl Change {
    /// Returns `None` for a request that `dav-server` handles alone.
    pub(super) fn parse(
        mount: &Mount,
        head: &mut Parts,
        path: FilePath,
        target: Option<&Entry>,
    ) -> Result<Option<Self>> {
        let headers = &mut head.headers;
        let action = match head.method.as_str() {
            "PUT" if target.is_some_and(Entry::is_folder) => return Err(Error::NotAllowed),
            "PUT" => Action::Put {
                // Finder announces the size of a chunked body in this header. hyper checks `Content-Length`.
                size: text(headers, "x-expected-entity-length").and_then(|size| size.parse().ok()),
                modified: text(headers, MTIME.as_str()).map(parse_time).transpose()?,
            },
            "MKCOL" if target.is_some() => return Err(Error::NotAllowed),
            "MKCOL" => Action::MakeFolder,
            "DELETE" => Action::Delete,
            method @ ("COPY" | "MOVE") => Action::Copy {
                to: destination(mount, headers)?,
                deep: text(headers, "depth") != Some("0"),
                overwrite: text(headers, "overwrite") != Some("F"),
                is_move: method == "MOVE",
            },
            _ => return Ok(None),
        };
        let conditions = ["if", "if-match", "if-none-match", "if-unmodified-since"];
        let is_conditional = conditions.iter().any(|&name| headers.contains_key(name));
        let expected =
            is_conditional.then(|| Seen { content: target.map(|old| old.content.clone()) });
        Ok(Some(Self { path, action, expected }))
    }

    /// Makes the change, and returns headers for the response.
    pub(super) async fn apply(self, tree: &Tree, body: Body) -> Result<HeaderMap> {
        let chunks = match self.action {
            Action::Put { size, .. } => upload::receive(tree, body, size).await?,
            _ => Vec::new(),
        };
        tree.write(|write| Box::pin(self.write(write, chunks))).await?.ok_or(Error::Changed)
    }

    /// Handles a request whose condition has failed.
    pub(super) async fn refuse(self, tree: &Tree) -> Result<()> {
        if !matches!(self.action, Action::Delete) {
            return Ok(());
        }
        tree.write(|write| Box::pin(async move { write.log_kept(&self.path).await })).await
    }

    /// Returns `None` if another device was faster. That is not an error here, which would undo the log.
    async fn write(self, write: &mut Write<'_>, chunks: Vec<Hash>) -> Result<Option<HeaderMap>> {
        let (path, mut headers) = (&self.path, HeaderMap::new());
        if let Some(Seen { content }) = self.expected
            && write.get(path).await?.map(|current| current.content) != content
        {
            if matches!(self.action, Action::Delete) {
                write.log_kept(path).await?;
            }
            return Ok(None);
        }
        match self.action {
            Action::Put { modified, .. } => {
                let content = write.add_content(&chunks).await?;
                let etag = format!("\"{}\"", write.save(path, content, modified).await?.content);
                headers.extend(etag.parse().ok().map(|etag| (ETAG, etag)));
                headers.extend(modified.map(|_| (MTIME, HeaderValue::from_static("accepted"))));
            }
            Action::MakeFolder => write.add_folder(path).await?,
            Action::Delete => write.delete(path).await?,
            Action::Copy { to, deep, overwrite, is_move } => {
                if !overwrite && write.get(&to).await?.is_some() {
                    return Ok(None);
                }
                write.copy(path, &to, deep).await?;
                if is_move {
                    write.delete(path).await?;
                }
            }
        }
        Ok(Some(headers))
    }
}

fn text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()
}

/// Turns seconds, whose fraction WebDAV cannot show, into milliseconds.
fn parse_time(text: &str) -> Result<i64> {
    let seconds = text.split('.').next().and_then(|seconds| seconds.parse::<i64>().ok());
    check_time("X-OC-Mtime", seconds.map_or(-1, |seconds| seconds.saturating_mul(1000)))
}

/// Also rewrites the header, so that `dav-server` cannot read another path from it.
fn destination(mount: &Mount, headers: &mut HeaderMap) -> Result<FilePath> {
    let invalid = || Error::invalid("Destination", "a percent-encoded URL");
    let url = text(headers, "destination").filter(|url| !url.contains('#'));
    let url: Uri = url.and_then(|url| url.parse().ok()).ok_or_else(invalid)?;
    let path = mount.resolve(url.path())?;
    // `dav-server` panics when it looks for the parent of the root.
    if path.is_root() {
        return Err(Error::Forbidden("The root folder cannot be replaced."));
    }
    headers.insert("destination", mount.url(&path).parse().map_err(|_| invalid())?);
    Ok(path)
}
