//! The lock system that `dav-server` sees. It answers from the locks that were read when the request arrived.

use std::future::ready;
use std::time::Duration;

use common::accounts::random_token;
use dav_server::davpath::DavPath;
use dav_server::ls::{DavLock, DavLockSystem, LsFuture};
use futures_util::FutureExt;
use xmltree::{Element, Namespace};

use super::view::View;
use crate::error::{Error, Result};
use crate::path::FilePath;
use crate::tables::locks::{Lock, MAX_TIMEOUT};

const MAX_HOLDER: usize = 1024;

impl DavLockSystem for View {
    fn lock(
        &self,
        path: &DavPath,
        _: Option<&str>,
        holder: Option<&Element>,
        timeout: Option<Duration>,
        shared: bool,
        deep: bool,
    ) -> LsFuture<'_, Result<DavLock, DavLock>> {
        let lock = Lock {
            token: format!("urn:voussoir:lock:{}", random_token()),
            path: self.path(path).unwrap_or_default(),
            shared,
            deep,
            holder: holder.map(to_xml).unwrap_or_default(),
            timeout: bounded(timeout),
        };
        let shown = self.show(&lock, path);
        async move {
            let added = match lock.holder.len() {
                ..=MAX_HOLDER => self.tree.write(|write| Box::pin(write.lock(lock))).await,
                _ => Err(Error::TooLarge { field: "owner", limit: MAX_HOLDER, unit: "bytes" }),
            };
            if self.note(added).is_ok() { Ok(shown) } else { Err(shown) }
        }
        .boxed()
    }

    fn unlock(&self, path: &DavPath, token: &str) -> LsFuture<'_, Result<(), ()>> {
        self.set_timeout(path, token, Duration::ZERO).map(|ended| ended.map(drop)).boxed()
    }

    fn refresh(
        &self,
        path: &DavPath,
        token: &str,
        timeout: Option<Duration>,
    ) -> LsFuture<'_, Result<DavLock, ()>> {
        self.set_timeout(path, token, bounded(timeout))
    }

    /// With `is_condition`, `dav-server` evaluates the header `If`, whose token must belong to a lock that holds.
    fn check(
        &self,
        url: &DavPath,
        _: Option<&str>,
        is_condition: bool,
        deep: bool,
        tokens: &[String],
    ) -> LsFuture<'_, Result<(), DavLock>> {
        let path = self.path(url).unwrap_or_default();
        let locks: Vec<_> = self.locks.iter().filter(|lock| lock.touches(&path, deep)).collect();
        let held: Vec<_> = locks.iter().filter(|lock| tokens.contains(&lock.token)).collect();
        // Each lock needs its token. Of shared locks that overlap, one is enough.
        let is_open = |lock: &&Lock| {
            held.iter().any(|own| own.covers(&lock.path) || own.covers(&path) && !deep)
        };
        let is_allowed = if is_condition { !held.is_empty() } else { locks.iter().all(is_open) };
        // `dav-server` does not look at the lock in an error.
        ready(if is_allowed { Ok(()) } else { Err(self.show(&Lock::default(), url)) }).boxed()
    }

    fn discover(&self, url: &DavPath) -> LsFuture<'_, Vec<DavLock>> {
        let path = self.path(url).unwrap_or_default();
        ready(self.covering(&path).map(|lock| self.show(lock, url)).collect()).boxed()
    }

    /// The transaction that deletes a path also deletes its locks.
    fn delete(&self, _: &DavPath) -> LsFuture<'_, Result<(), ()>> {
        ready(Ok(())).boxed()
    }
}

impl View {
    fn covering(&self, path: &FilePath) -> impl Iterator<Item = &Lock> {
        self.locks.iter().filter(move |lock| lock.covers(path))
    }

    fn set_timeout(
        &self,
        url: &DavPath,
        token: &str,
        timeout: Duration,
    ) -> LsFuture<'_, Result<DavLock, ()>> {
        let path = self.path(url).unwrap_or_default();
        let lock = self.covering(&path).find(|lock| lock.token == token);
        let shown = lock.map(|lock| self.show(&Lock { timeout, ..lock.clone() }, url));
        let token = token.to_owned();
        async move {
            let shown = shown.ok_or(())?;
            let set = self.tree.write(move |write| {
                Box::pin(async move { write.set_timeout(&token, timeout).await })
            });
            self.note(set.await).map(|()| shown).map_err(drop)
        }
        .boxed()
    }

    fn show(&self, lock: &Lock, url: &DavPath) -> DavLock {
        DavLock {
            token: lock.token.clone(),
            path: Box::new(
                DavPath::new(&self.mount.url(&lock.path)).unwrap_or_else(|_| url.clone()),
            ),
            principal: None,
            owner: Element::parse(lock.holder.as_bytes()).ok().map(Box::new),
            timeout_at: None,
            timeout: Some(lock.timeout),
            shared: lock.shared,
            deep: lock.deep,
        }
    }
}

/// `dav-server` has given the element the prefix `D`, but has not declared it.
fn to_xml(holder: &Element) -> String {
    let (mut holder, mut xml) = (holder.clone(), Vec::new());
    holder.namespaces.get_or_insert_with(Namespace::empty).force_put("D", "DAV:");
    holder.write(&mut xml).map(|()| String::from_utf8_lossy(&xml).into_owned()).unwrap_or_default()
}

/// No lock lasts forever, because its client may have crashed.
fn bounded(timeout: Option<Duration>) -> Duration {
    timeout.unwrap_or(MAX_TIMEOUT).clamp(Duration::from_secs(1), MAX_TIMEOUT)
}
