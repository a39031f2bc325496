//! Design 2: a write returns when it is durable, and then invalidates the link on all nodes.
//!
//! The database decides who gets a name, so nodes need no other coordination. The cache is invalidated after the commit,
//! because a reader could otherwise put the old row back. It is not updated, because two writers could do that in a
//! different order than they committed.

use common::db::Db;
use common::{Problem, jobs};

use crate::cache::LinkCache;
use crate::codes::Codes;
use crate::db;
use crate::error::{Result, WriteError};
use crate::link::{self, Domain, Link, LinkId, LinkName};
use crate::retention::DeleteClicks;

/// The number of collisions after which a node gives up.
const ATTEMPTS: usize = 100;

/// How a new link is committed.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Commit {
    /// With its statement if possible, which saves two round trips. After most errors, the link may exist.
    Implicit,
    /// In a step of its own, so an error before that step proves that the link does not exist.
    Explicit,
}

pub(crate) struct Links {
    db: Db,
    codes: Codes,
    cache: LinkCache,
}

impl Links {
    pub(crate) fn new(db: Db, codes: Codes, cache: LinkCache) -> Self {
        Self { db, codes, cache }
    }

    /// Gives a link its id, and stores it. Unless it has an alias, it also gets a code of `length` characters.
    ///
    /// Returns `None` if the alias is taken.
    pub(crate) async fn create(
        &self,
        link: Link,
        length: u32,
        commit: Commit,
    ) -> Result<Option<Link>, WriteError> {
        let created_at = common::time::now();
        let id = LinkId::generate(created_at).map_err(Problem::unavailable)?;
        let link = Link { id, created_at, ..link };

        if link.code.is_empty() {
            self.create_with_code(link, length, commit).await.map(Some)
        } else {
            self.create_with_alias(link).await
        }
    }

    /// Needs no invalidation: nobody knows the code yet, and a guess of it is cached only for a second.
    async fn create_with_code(
        &self,
        mut link: Link,
        length: u32,
        commit: Commit,
    ) -> Result<Link, WriteError> {
        for _ in 0..ATTEMPTS {
            link.code = self.codes.next(length).await.map_err(Problem::unavailable)?;

            // A code can happen to be a path of the service, an alias that a client has chosen, or
            // a code from an earlier epoch.
            if link::is_code(&link.code)
                && !self.would_hide_another(&link).await?
                && self.insert(&link, commit).await?
            {
                return Ok(link);
            }
        }
        Err(Problem::unavailable(format!("found no free code of {length} characters")).into())
    }

    /// Returns whether a link of another domain has a code that is taken in the default domain.
    /// The links of the default domain work on all domains, so the new link would get their visits.
    async fn would_hide_another(&self, link: &Link) -> Result<bool, WriteError> {
        if link.domain.is_default() {
            return Ok(false);
        }

        let name = LinkName::new(&link.code, &Domain::DEFAULT);
        Ok(db::links::find(&self.db, &name).await?.is_some())
    }

    /// Returns `false` if the name of the link is taken.
    async fn insert(&self, link: &Link, commit: Commit) -> Result<bool, WriteError> {
        if commit == Commit::Implicit && link.tags.is_empty() {
            return db::links::insert_without_tags(&self.db, link)
                .await
                .map_err(WriteError::of_commit);
        }

        let mut tx = self.db.begin().await?;
        let is_created = db::links::insert(&mut tx, link).await?;
        tx.commit().await.map_err(WriteError::of_commit)?;
        Ok(is_created)
    }

    async fn create_with_alias(&self, link: Link) -> Result<Option<Link>, WriteError> {
        // The database's clock, so that a node whose clock is ahead cannot give away a link that still works.
        let now = self.db.now().await?;

        let claim = |old: Option<Link>| match old {
            Some(old) if !old.yields_to(&link, now) => Some(old),
            _ => Some(link.clone()),
        };
        let is_created = self.change(&link.name(), claim).await?;
        Ok(is_created.then_some(link))
    }

    /// Replaces the link of a name with the result of `change`, in one transaction. `None` means no link.
    ///
    /// Returns whether something has changed.
    pub(crate) async fn change(
        &self,
        name: &LinkName,
        change: impl FnOnce(Option<Link>) -> Option<Link>,
    ) -> Result<bool, WriteError> {
        let mut tx = self.db.begin().await?;
        let old = db::links::lock(&mut tx, name).await?;
        let new = change(old.clone());
        if new == old {
            return Ok(false);
        }

        if let Some(old) = &old {
            db::links::delete(&mut tx, &old.id).await?;

            // A popular link has too many clicks for one transaction.
            if new.as_ref().is_none_or(|new| new.id != old.id) {
                jobs::enqueue(&mut tx, &DeleteClicks(old.id.clone())).await?;
            }
        }

        if let Some(new) = &new
            && !db::links::insert(&mut tx, new).await?
        {
            return Ok(false);
        }

        // A commit that reports an error may still have happened.
        let committed = tx.commit().await;
        self.cache.invalidate(name);
        committed.map_err(WriteError::of_commit)?;
        Ok(true)
    }
}
