//! The files of one person. No route names an owner, so a request can reach only the tree of its account, or the
//! tree of a link.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::response::{IntoResponse, Response};
use common::Store;
use common::accounts::Account;
use futures_util::future::BoxFuture;
use http::request::Parts;
use voussoir::breaker::{Bulkhead, BulkheadPermit};

use crate::app::App;
use crate::error::Result;
use crate::path::FilePath;
use crate::tables::entry::Entry;
use crate::tables::files;
use crate::tables::write::{self, Write};

#[derive(Clone)]
pub(crate) struct Tree {
    pub(crate) app: Arc<App>,
    pub(crate) owner: String,
    /// Whether the request has come through a link. Visitors cannot write, and see neither locks, nor properties,
    /// nor the quota.
    pub(crate) is_visitor: bool,
}

impl Tree {
    pub(crate) fn of(app: &Arc<App>, owner: String) -> Self {
        Self { app: Arc::clone(app), owner, is_visitor: false }
    }

    /// Waits for a permit of the owner in `own`. Visitors have a separate limit instead.
    pub(crate) async fn permit(&self, own: &Bulkhead) -> Result<BulkheadPermit> {
        let limit = if self.is_visitor { &self.app.limits.visits } else { own };
        Ok(limit.for_key(&self.owner).acquire_async().await?)
    }

    pub(crate) fn store(&self) -> &Store {
        &self.app.store
    }

    pub(crate) async fn get(&self, path: &FilePath) -> Result<Option<Entry>> {
        files::get(self.store(), &self.owner, path).await
    }

    /// Runs `change` in a transaction, and tells the devices. If it fails, nothing is stored.
    pub(crate) async fn write<T: Send + 'static>(
        &self,
        change: impl for<'w> FnOnce(&'w mut Write<'_>) -> BoxFuture<'w, Result<T>> + Send + 'static,
    ) -> Result<T> {
        let permit = self.app.limits.writes.for_key(&self.owner).acquire_async().await?;
        let written = write::run(self.store(), self.owner.clone(), self.app.terms, permit, change);
        let (value, has_new_versions) = written.await?;
        if has_new_versions {
            self.app.changes.send(self.owner.clone());
        }
        Ok(value)
    }
}

/// Extracts the tree of the account, and counts the request.
impl FromRequestParts<Arc<App>> for Tree {
    type Rejection = Response;

    async fn from_request_parts(request: &mut Parts, app: &Arc<App>) -> Result<Self, Response> {
        let account = Account::from_request_parts(request, app).await;
        let tree = Self::of(app, account.map_err(IntoResponse::into_response)?.name);
        app.limits.count_request(&tree.owner).map_err(IntoResponse::into_response)?;
        Ok(tree)
    }
}
