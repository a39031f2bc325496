//! Lists, downloads, and deletes files, and reports changes.

use axum::Json;
use axum::body::Body;
use axum::extract::Query;
use axum::response::{IntoResponse, Response};
use common::objects::Download;
use http::header::{CONTENT_DISPOSITION, ETAG, IF_RANGE, LAST_MODIFIED, RANGE};
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::entry::{Entry, Kind};
use crate::error::{Error, Result};
use crate::ids::Version;
use crate::path::{FilePath, encode};
use crate::preconditions::{Preconditions, Verdict};
use crate::sync::Cursor;
use crate::tree::Tree;
use crate::{conflicts, db, download, history, sync};

/// The query string of a folder listing, in which `after` names the last entry of the previous
/// page.
#[derive(Default, Deserialize)]
pub(super) struct After {
    #[serde(default)]
    after: String,
}

impl After {
    pub(super) async fn page(&self, tree: &Tree, folder: &FilePath) -> Result<Vec<Entry>> {
        let after =
            if self.after.is_empty() { folder.clone() } else { folder.child(&self.after)? };
        tree.children(folder, &after).await
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Since {
    since: Option<String>,
}

impl Since {
    fn cursor(&self, tree: &Tree) -> Result<Option<Cursor>> {
        self.since.as_ref().map(|cursor| Cursor::parse(&tree.app, cursor)).transpose()
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct VersionQuery {
    version: Option<Version>,
}

pub(super) async fn list(
    tree: Tree,
    path: FilePath,
    Query(after): Query<After>,
) -> Result<Json<Value>> {
    // Read the sync cursor (from `counters`) before the entries. If the cursor were newer than the
    // entries, the client would never learn of the changes in between.
    let counters = db::owners::counters(&tree.app.db, &tree.owner).await?;
    let cursor = Cursor::at(&tree, counters.latest, &counters).await?;
    if !tree.get(&path).await?.is_folder() {
        return Err(Error::NotFound);
    }

    let entries = after.page(&tree, &path).await?;
    Ok(Json(json!({
        "cursor": cursor.to_text(&tree.app),
        "entries": entries,
        "more": entries.len() == db::files::PAGE,
        "used": counters.used,
        "quota": tree.app.policy.quota,
    })))
}

pub(super) async fn changes(tree: Tree, Query(since): Query<Since>) -> Result<Json<Value>> {
    let (cursor, changes) = if let Some(cursor) = since.cursor(&tree)? {
        sync::wait_for_changes(&tree, cursor).await?
    } else {
        let counters = db::owners::counters(&tree.app.db, &tree.owner).await?;
        (Cursor::at(&tree, counters.latest, &counters).await?, Vec::new())
    };

    Ok(Json(json!({ "cursor": cursor.to_text(&tree.app), "changes": changes })))
}

pub(super) async fn download(
    tree: Tree,
    path: FilePath,
    preconditions: Preconditions,
    Query(VersionQuery { version }): Query<VersionQuery>,
    request: Parts,
) -> Result<Response> {
    let file = match version {
        Some(version) => {
            let (old, current_path) = history::find(&tree, version).await?;
            if old.kind != Kind::File || (path != old.path && path != current_path) {
                return Err(Error::NotFound);
            }
            Entry { path: path.clone(), ..old }
        }
        None => tree.get(&path).await?,
    };
    if file.is_folder() {
        return Err(Error::IsAFolder(path));
    }
    send(&tree, file, &preconditions, &request).await
}

/// Handles `GET` or `HEAD` for a file.
pub(super) async fn send(
    tree: &Tree,
    file: Entry,
    preconditions: &Preconditions,
    request: &Parts,
) -> Result<Response> {
    if preconditions.check_read(tree, &file).await? == Verdict::NotModified {
        return Ok(
            (StatusCode::NOT_MODIFIED, file.etag().map(|etag| [(ETAG, etag)]), ()).into_response()
        );
    }

    // Pass only the range headers to `Download`, so that it does not evaluate the other
    // preconditions again. Ranges only apply to a `GET` of a file that is not empty.
    let has_ranges = request.method == Method::GET && file.size > 0;
    let mut range_headers = HeaderMap::new();
    for name in [RANGE, IF_RANGE].into_iter().filter(|_| has_ranges) {
        range_headers.extend(request.headers.get(&name).map(|value| (name, value.clone())));
    }
    let plan = Download::new(&range_headers, file.size, file.media_type(), Some(&file.content.0));

    let range = plan.range();
    let response = plan.response(if request.method == Method::HEAD || range.is_empty() {
        Body::empty()
    } else {
        download::body(tree, file.content.clone(), range).await?
    });

    let disposition = response.headers()[CONTENT_DISPOSITION].to_str().unwrap_or("attachment");
    let disposition = format!("{disposition}; filename*=UTF-8''{}", encode(file.path.name()));
    let modified = httpdate::fmt_http_date(file.last_modified());
    Ok(([(CONTENT_DISPOSITION, disposition), (LAST_MODIFIED, modified)], response).into_response())
}

pub(super) async fn delete(
    tree: Tree,
    path: FilePath,
    preconditions: Preconditions,
    Query(since): Query<Since>,
) -> Result<StatusCode> {
    let cursor = since.cursor(&tree)?;
    if let Some(cursor) = cursor {
        cursor.check(&tree).await?;
    }

    let seen = cursor.map_or(Version::MAX, |cursor| cursor.seen);
    conflicts::delete_unless_changed(&tree, &path, &preconditions, seen).await?;
    Ok(StatusCode::NO_CONTENT)
}
