//! `PUT`, `MKCOL`, `DELETE`, `COPY`, and `MOVE` (RFC 4918, section 9).

use axum::body::{Body, HttpBody};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{CONTENT_ENCODING, CONTENT_RANGE, ETAG, LOCATION};

use super::Dav;
use super::headers::{self, Depth, MTIME};
use crate::error::{Error, Result};
use crate::ids::Version;
use crate::subtrees::{self, Transfer};
use crate::upload::{NewFile, Saved, read_all};
use crate::{conflicts, files};

pub(super) async fn put(dav: &Dav, body: Body) -> Result<Response> {
    let request = &dav.head.headers;
    if request.contains_key(CONTENT_RANGE) {
        return Err(Error::invalid("Content-Range", "a whole file, without this header"));
    }
    if request.get(CONTENT_ENCODING).is_some_and(|coding| coding != "identity") {
        return Err(unsupported("A file must be sent without `Content-Encoding`."));
    }

    let new = NewFile {
        path: &dav.path,
        preconditions: &dav.preconditions,
        size: headers::expected_length(request).or(body.size_hint().exact()),
        modified: headers::modified(request)?,
    };
    let Saved { file, is_new } = match new.receive(&dav.tree, body).await {
        Err(Error::IsAFolder(_)) => return Ok(dav.not_allowed()),
        saved => saved?,
    };

    let etag = file.etag().map(|etag| [(ETAG, etag)]);
    let time = new.modified.map(|_| [(MTIME, "accepted")]);
    Ok((created_or_replaced(is_new), etag, time, ()).into_response())
}

pub(super) async fn mkcol(dav: &Dav, body: Body) -> Result<Response> {
    refuse_body(body).await?;

    let mut tx = dav.tree.begin().await?;
    if files::occupant(&mut tx, &dav.path).await?.is_some() {
        return Ok(dav.not_allowed());
    }

    dav.preconditions.check_write(&mut tx, None).await?;
    files::add_folder(&mut tx, &dav.path).await?;
    dav.tree.commit(tx).await?;

    Ok(StatusCode::CREATED.into_response())
}

pub(super) async fn delete(dav: &Dav, body: Body) -> Result<Response> {
    let Dav { tree, path, preconditions, head, .. } = dav;
    refuse_body(body).await?;
    if headers::depth(&head.headers)? != Depth::Infinity && tree.get(path).await?.is_folder() {
        return Err(Error::invalid("Depth", "infinity for a folder"));
    }

    conflicts::delete_unless_changed(tree, path, preconditions, Version::MAX).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(super) async fn transfer(dav: &Dav, transfer: Transfer, body: Body) -> Result<Response> {
    let request = &dav.head.headers;
    let to = headers::destination(request, &dav.mount)?;
    let may_overwrite = headers::overwrite(request)?;
    let depth = headers::depth(request)?;
    refuse_body(body).await?;

    let mut tx = dav.tree.begin().await?;
    let source = files::get(&mut tx, &dav.path).await?;
    let transfer = match (transfer, depth) {
        _ if !source.is_folder() || depth == Depth::Infinity => transfer,
        (Transfer::Copy, Depth::Zero) => Transfer::ShallowCopy,
        _ => return Err(Error::invalid("Depth", "infinity for a folder, or 0 for its copy")),
    };
    subtrees::check_disjoint(&source.path, &to)?;

    let occupant = files::occupant(&mut tx, &to).await?;
    if occupant.is_some() && !may_overwrite {
        return Err(Error::PreconditionFailed);
    }
    dav.preconditions.check_write(&mut tx, Some(&source)).await?;
    subtrees::transfer(&mut tx, transfer, &source, &to, occupant.as_ref()).await?;
    dav.tree.commit(tx).await?;

    let is_new = occupant.is_none();
    let location = is_new.then(|| [(LOCATION, dav.mount.url(&to, source.is_folder()))]);
    Ok((created_or_replaced(is_new), location, ()).into_response())
}

fn created_or_replaced(is_new: bool) -> StatusCode {
    if is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT }
}

/// Fails with 415 if the request has a body. RFC 4918, section 8.4, forbids ignoring a body,
/// because it may belong to an extension that changes the request's meaning.
async fn refuse_body(body: Body) -> Result<()> {
    match read_all(body, 0).await {
        Err(Error::TooLarge { .. }) => Err(unsupported("This method takes no body.")),
        read => read.map(drop),
    }
}

fn unsupported(detail: &str) -> Error {
    Error::other(StatusCode::UNSUPPORTED_MEDIA_TYPE, "unsupported", detail)
}
