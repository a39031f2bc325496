//! Links that share a file or a folder, and the view of their visitors.

use std::fmt::Write;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, Request, State};
use axum::response::{IntoResponse, Response};
use common::ClientInfo;
use common::Page;
use http::{Method, StatusCode};

use super::files::After;
use crate::app::App;
use crate::dav::{self, Mount};
use crate::error::{Error, Result};
use crate::limits::hold_until_sent;
use crate::path::{FilePath, encode};
use crate::tables::entry::Entry;
use crate::tables::files;
use crate::tables::shares::{self, Share};
use crate::tree::Tree;

pub(super) async fn list(tree: Tree) -> Result<Json<Vec<Share>>> {
    let _permit = tree.permit(&tree.app.limits.listings).await?;
    shares::all(tree.store(), &tree.owner).await.map(Json)
}

pub(super) async fn share(tree: Tree, path: FilePath) -> Result<Json<Share>> {
    if path.is_root() {
        return Err(Error::Forbidden("The root folder cannot be shared."));
    }
    tree.write(|write| Box::pin(async move { write.share(&path).await })).await.map(Json)
}

pub(super) async fn revoke(tree: Tree, path: FilePath) -> Result<StatusCode> {
    tree.write(|write| Box::pin(async move { write.revoke(&path).await })).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Visitors have no account, so their limits count by address.
pub(super) async fn visit(
    State(app): State<Arc<App>>,
    client: ClientInfo,
    Query(page): Query<After>,
    request: Request,
) -> Result<Response> {
    app.limits.count_request(client.network())?;
    let permit = app.limits.visitors.for_key(client.network()).acquire_async().await?;
    let response = serve(app, page, request).await.map_err(Error::for_webdav)?;
    Ok(hold_until_sent(response, permit))
}

/// Serves a link as WebDAV that cannot write. Browsers get a page for each folder.
async fn serve(app: Arc<App>, page: After, request: Request) -> Result<Response> {
    let token = request.uri().path().split('/').nth(2).unwrap_or_default();
    let (owner, root) = shares::find(&app.store, token).await?;
    let tree = Tree { app, owner, is_visitor: true };
    let mount = Mount { prefix: format!("/s/{token}"), root };
    let path = mount.resolve(request.uri().path())?;
    if matches!(*request.method(), Method::GET | Method::HEAD)
        && tree.get(&path).await?.is_some_and(|entry| entry.is_folder())
    {
        let permit = tree.permit(&tree.app.limits.listings).await?;
        let entries = files::children(tree.store(), &tree.owner, &path, &page.after).await?;
        return Ok(hold_until_sent(folder_page(&mount, &path, &entries).into_response(), permit));
    }
    dav::respond(tree, mount, request).await
}

fn folder_page(mount: &Mount, folder: &FilePath, entries: &[Entry]) -> Page {
    let mut rows = String::new();
    let mut row = |class, url: String, name: &str, note: String| {
        let name = escape(name);
        let _ = write!(
            rows,
            r#"<li class="{class}"><a href="{url}">{name}</a><small>{note}</small></li>"#
        );
    };
    if *folder != mount.root {
        row("folder", mount.url(&folder.parent()), "..", String::new());
    }
    for entry in entries {
        let (class, note) =
            if entry.is_folder() { ("folder", String::new()) } else { ("file", size(entry.size)) };
        row(class, mount.url(&entry.path), entry.path.name(), note);
    }
    if let Some(last) = entries.get(files::PAGE - 1) {
        row("", format!("?after={}", encode(last.path.name())), "More", String::new());
    }
    let title = escape(folder.name());
    let body = format!(
        r#"<header class="narrow"><h1>{title}</h1><span class="soft">A shared folder</span></header>
           <ul class="card entries narrow" data-empty="This folder is empty.">{rows}</ul>"#
    );
    Page::new(&title, include_str!("../page/style.css"), &body, "")
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

fn size(bytes: i64) -> String {
    let units = [(1e9, "GB"), (1e6, "MB"), (1e3, "kB")];
    let unit = units.into_iter().find(|(unit, _)| bytes as f64 >= *unit);
    unit.map_or(format!("{bytes} B"), |(unit, name)| format!("{:.1} {name}", bytes as f64 / unit))
}
