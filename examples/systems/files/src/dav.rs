//! WebDAV. `dav-server` reads and writes the XML, and checks conditions and locks.
//!
//! It would copy and delete a folder entry by entry, and save half of an upload. So its file system only pretends
//! to change files. If `dav-server` approves a request, `changes` carries it out in one transaction.

mod changes;
mod filesystem;
mod input;
mod locks;
mod mount;
mod properties;
mod view;

use std::mem;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use dav_server::{DavHandler, DavMethodSet};
use futures_util::StreamExt;
use http::header::CONTENT_LENGTH;
use http::request::Parts;
use http::{Method, StatusCode};

use crate::download;
use crate::error::{Error, Result};
use crate::limits::hold_until_sent;
use crate::path::FilePath;
use crate::tree::Tree;
use changes::Change;
pub(crate) use mount::Mount;
use view::View;

pub(crate) const PREFIX: &str = "/dav";

const READS: [&str; 4] = ["GET", "HEAD", "OPTIONS", "PROPFIND"];
const WRITES: [&str; 8] = ["PUT", "DELETE", "MKCOL", "COPY", "MOVE", "PROPPATCH", "LOCK", "UNLOCK"];

pub(crate) async fn serve(tree: Tree, request: Request) -> Result<Response> {
    let mount = Mount { prefix: PREFIX.to_owned(), root: FilePath::default() };
    respond(tree, mount, request).await.map_err(Error::for_webdav)
}

pub(crate) async fn respond(tree: Tree, mount: Mount, request: Request) -> Result<Response> {
    let (mut head, mut body) = request.into_parts();
    let methods = if tree.is_visitor { READS.to_vec() } else { [&READS[..], &WRITES].concat() };
    if !methods.contains(&head.method.as_str()) {
        return Err(Error::NotAllowed);
    }
    let path = mount.resolve(head.uri.path())?;
    let target = tree.get(&path).await?;
    if matches!(head.method, Method::GET | Method::HEAD) {
        return download::respond(
            &tree,
            target.ok_or(Error::NotFound)?,
            &head.method,
            &head.headers,
        )
        .await;
    }
    input::check_headers(&mut head)?;
    let change = Change::parse(&mount, &mut head, path.clone(), target.as_ref())?;
    let xml = if head.method == Method::PUT {
        Bytes::new()
    } else {
        input::read_xml(mem::take(&mut body)).await?
    };
    let view = View::new(tree.clone(), mount, (path, target), change.is_some()).await?;
    if head.method == "PROPFIND" {
        let permit = tree.permit(&tree.app.limits.listings).await?;
        return Ok(hold_until_sent(ask(view, &methods, head, xml).await?, permit));
    }
    let mut response = ask(view, &methods, head, xml).await?;
    match change {
        Some(change) if response.status().is_success() => {
            response.headers_mut().extend(change.apply(&tree, body).await?);
        }
        Some(change) if response.status() == StatusCode::PRECONDITION_FAILED => {
            change.refuse(&tree).await?;
        }
        _ => {}
    }
    Ok(response)
}

/// Returns the response of `dav-server`.
async fn ask(view: View, methods: &[&str], mut head: Parts, xml: Bytes) -> Result<Response> {
    // These describe an upload that `dav-server` does not get.
    head.headers.remove(CONTENT_LENGTH);
    head.headers.remove("x-expected-entity-length");
    let handler = DavHandler::builder()
        .strip_prefix(view.mount.prefix.clone())
        .methods(DavMethodSet::from_vec(methods.to_vec()).map_err(Error::unavailable)?)
        .filesystem(Box::new(view.clone()))
        .locksystem(Box::new(view.clone()))
        .build_handler();
    let response = handler.handle(Request::from_parts(head, Body::from(xml))).await;
    view.check()?;
    // `dav-server` skips entries that it cannot read. A sync client would take them as deleted, and delete its own.
    let checked = move |part| view.check().map_err(std::io::Error::other).and(part);
    Ok(response.map(|body| Body::from_stream(body.map(checked))))
}
