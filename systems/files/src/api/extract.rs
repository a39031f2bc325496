//! axum extractors for a request's file tree, file path, and preconditions.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use common::accounts::{Account, AccountError};
use http::request::Parts;

use super::conditions;
use super::mount::Mount;
use crate::app::App;
use crate::error::{Error, Result};
use crate::ids::Owner;
use crate::path::FilePath;
use crate::preconditions::Preconditions;
use crate::tree::Tree;

/// Extracts the tree of the authenticated account.
impl FromRequestParts<Arc<App>> for Tree {
    type Rejection = AccountError;

    async fn from_request_parts(request: &mut Parts, app: &Arc<App>) -> Result<Self, AccountError> {
        let account = Account::from_request_parts(request, app).await?;
        Ok(Self::new(app, Owner(account.name)))
    }
}

/// Extracts the part of the URL after its first segment: `/a/b` for `/files/a/b`.
impl<S: Sync> FromRequestParts<S> for FilePath {
    type Rejection = Error;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self> {
        Self::default().join_url(request.uri.path().splitn(3, '/').nth(2).unwrap_or_default())
    }
}

impl<S: Sync> FromRequestParts<S> for Preconditions {
    type Rejection = Error;

    async fn from_request_parts(request: &mut Parts, state: &S) -> Result<Self> {
        let path = FilePath::from_request_parts(request, state).await?;
        conditions::parse(request, &Mount::dav(), &path)
    }
}
