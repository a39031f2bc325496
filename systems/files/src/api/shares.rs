//! Creates and revokes share links, and serves their visitors.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Request, State};
use axum::response::Response;
use common::ClientInfo;
use common::objects::is_hex;
use http::StatusCode;
use http::header::ACCEPT;
use serde::Serialize;

use super::mount::Mount;
use super::{dav, pages};
use crate::app::App;
use crate::db::shares::Share;
use crate::error::{Error, Result};
use crate::ids::LinkToken;
use crate::limits::hold_until_sent;
use crate::path::FilePath;
use crate::tree::Tree;
use crate::{db, sharing};

#[derive(Serialize)]
pub(super) struct Link {
    path: FilePath,
    url: String,
}

impl From<Share> for Link {
    fn from(Share { path, token }: Share) -> Self {
        Self { url: Mount::link(&token, path.clone()).url(&path, false), path }
    }
}

pub(super) async fn list(tree: Tree) -> Result<Json<Vec<Link>>> {
    let shares = db::shares::list(&tree.app.db, &tree.owner).await?;
    Ok(Json(shares.into_iter().map(Link::from).collect()))
}

pub(super) async fn share(tree: Tree, path: FilePath) -> Result<Json<Link>> {
    let mut tx = tree.begin().await?;
    let share = sharing::share(&mut tx, &path).await?;
    tree.commit(tx).await?;
    Ok(Json(share.into()))
}

pub(super) async fn revoke(tree: Tree, path: FilePath) -> Result<StatusCode> {
    let mut tx = tree.begin().await?;
    sharing::revoke(&mut tx, &path).await?;
    tree.commit(tx).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Serves a share link as read-only WebDAV. Browsers get HTML pages for folders and for errors.
pub(super) async fn visit(
    State(app): State<Arc<App>>,
    client: ClientInfo,
    request: Request,
) -> Response {
    let accept = request.headers().get(ACCEPT).and_then(|accept| accept.to_str().ok());
    let is_browser = accept.is_some_and(|accept| accept.contains("text/html"));

    match serve(&app, &client, request).await {
        Ok(response) => response,
        Err(error) if is_browser => pages::error(error),
        Err(error) => dav::error_response(error),
    }
}

async fn serve(app: &Arc<App>, client: &ClientInfo, request: Request) -> Result<Response> {
    let token = request.uri().path().split('/').nth(2).filter(|token| is_hex(token, 32));
    let token = LinkToken(token.ok_or(Error::NotFound)?.to_owned());
    let permit = app.limits.visitors.for_key(client.network()).acquire_async().await?;

    let (owner, root) = db::shares::find(&app.db, &token).await?.ok_or(Error::NotFound)?;
    let mount = Mount::link(&token, root);
    let response = dav::respond(Tree::for_visitor(app, owner, token), mount, request).await?;
    Ok(hold_until_sent(response, permit))
}
