//! The text of a search is stored only after enough users have searched for it (k-anonymity),
//! unless the phrase is already on the operator's list.
//!
//! The database therefore does not contain a password that someone has typed into the wrong field,
//! and a single user cannot push a phrase on everyone else. One user can have many cookies or many
//! addresses, so we count both, and use the smaller number.

use std::sync::Arc;

use common::Problem;
use common::db::{Db, DbError};

use crate::db;
use crate::db::phrases::PhraseTotal;
use crate::db::searches::Search;
use crate::retention::Retention;
use crate::secret::Secret;
use crate::suggestions::Suggestions;
use crate::text;

/// The two identifiers by which users are told apart.
pub(crate) struct User<'a> {
    /// The user's cookie. It is empty for all clients without one, so they count as a single user.
    pub(crate) cookie: &'a str,
    pub(crate) network: &'a str,
}

pub(crate) struct Searches {
    db: Db,
    secret: Secret,
    suggestions: Arc<Suggestions>,
    retention: Arc<Retention>,
    min_users: u32,
}

impl Searches {
    pub(crate) fn new(
        db: &Db,
        secret: &Secret,
        suggestions: &Arc<Suggestions>,
        retention: &Arc<Retention>,
        min_users: u32,
    ) -> Self {
        Self {
            db: db.clone(),
            secret: secret.clone(),
            suggestions: Arc::clone(suggestions),
            retention: Arc::clone(retention),
            min_users,
        }
    }

    /// Stores what a user has searched for, and returns once it is durable. Ignores a phrase that
    /// is blocked or not publishable, such as an email address.
    pub(crate) async fn add(
        &self,
        text: &str,
        user: User<'_>,
        picked: bool,
    ) -> Result<(), Problem> {
        let text = text::clean(text);
        if !self.suggestions.blocklist().admits(&text) {
            return Ok(());
        }
        self.retention.admit(user.network)?;

        let phrase = self.secret.phrase(&text);
        let search = Search {
            phrase,
            form: self.secret.form_of(&text),
            cookie: self.secret.pseudonym(user.cookie, phrase),
            address: self.secret.pseudonym(user.network, phrase),
            picked,
        };
        let total = self.store(&search, &text).await?;

        self.suggestions.learn(total).map_err(Problem::unavailable)
    }

    /// Stores a search, and returns the phrase's new total. Returns `None` if the phrase is not
    /// public, or if its total has not changed. A cookie or an address adds to a total only once
    /// per hour.
    async fn store(&self, search: &Search, text: &str) -> Result<Option<PhraseTotal>, DbError> {
        // A phrase from the operator's list is public already, so it needs no minimum number of
        // users.
        let min_users = if self.suggestions.is_only_listed(text) { 0 } else { self.min_users };

        let mut tx = self.db.begin().await?;
        db::phrases::lock(&mut tx, search.phrase).await?;
        let is_new = db::searches::insert(&mut tx, search).await?;

        // Even a repeated search can publish its phrase, because the phrase may have been unblocked
        // since the first one, or `min_users` may have been lowered.
        let total = if is_new || !db::phrases::is_public(&mut tx, search.phrase).await? {
            db::phrases::publish(&mut tx, search, text, min_users).await?
        } else {
            None
        };

        tx.commit().await?;
        Ok(total)
    }
}
