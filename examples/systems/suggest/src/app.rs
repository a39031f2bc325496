//! A node: what happens to a search, and how the suggestions in memory follow the database.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use common::{Error, Store};
use tokio::sync::{Mutex, RwLock};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use voussoir::tower::ClientSource;

use crate::blocks::{Blocks, block};
use crate::key::Key;
use crate::options::Options;
use crate::suggestions::Suggestions;
use crate::tables::searches::{self, Search};
use crate::tables::{self, commands, phrases};
use crate::{index, text};

/// The time between two looks at the database.
const PERIOD: Duration = Duration::from_millis(250);

/// The pause after a failure.
const PAUSE: Duration = Duration::from_secs(2);

/// The time after which a node builds its index again.
const REBUILD: Duration = Duration::from_secs(15 * 60);

/// The number of new or changed phrases after which a node does not wait, because they slow down answers.
const MAX_CHANGES: usize = 10_000;

/// The two signs by which people are told apart.
pub(crate) struct Person {
    /// Empty for all clients without a cookie, so they count as one person.
    pub(crate) cookie: String,
    pub(crate) address: String,
}

/// A node of the system.
pub(crate) struct App {
    pub(crate) options: Options,
    pub(crate) key: Key,
    pub(crate) store: Store,
    pub(crate) suggestions: Suggestions,
    pub(crate) clients: ClientSource,
    /// The version of the blocks in memory. Locked while they are read, so that older ones cannot replace them.
    blocked: Mutex<Option<i64>>,
    /// The version of the index, and the time of its build. Locked during a build.
    built: Mutex<Option<(i64, Instant)>>,
    /// Shared while phrases travel from the database to memory, and exclusive while the index is replaced.
    /// Otherwise, a phrase that was read just before its erasure could enter the new index.
    learning: RwLock<()>,
}

impl App {
    /// Opens the database, and builds the first index.
    pub(crate) async fn open(options: Options) -> Result<Arc<Self>, Error> {
        let key = Key::open(&options)?;
        let app = Self {
            store: tables::open(&options.service.store("suggest")?, &key).await?,
            suggestions: Suggestions::new(Blocks::new(key.clone(), Vec::new()))?,
            clients: options.service.server.clients(),
            blocked: Mutex::default(),
            built: Mutex::default(),
            learning: RwLock::default(),
            options,
            key,
        };
        app.update_index().await?;
        // A migration deletes texts, and a crash may have interrupted an erasure.
        commands::clear_log(&app.store).await?;
        Ok(Arc::new(app))
    }

    /// Stores what a person has searched for, and returns when it is on the disk.
    pub(crate) async fn add(&self, text: &str, person: &Person, picked: bool) -> Result<(), Error> {
        let text = text::clean(text);
        if !(1..=text::MAX_LEN).contains(&text.chars().count()) || self.is_hidden(&text) {
            return Ok(());
        }
        // A phrase from the operator's list is not a secret.
        let people =
            if self.suggestions.is_only_listed(&text) { 0 } else { self.options.min_people };
        let phrase = self.key.hash(&text);
        let search = Search {
            text: text.clone(),
            phrase,
            form: block(&self.key, &text).0,
            cookie: self.key.person(&person.cookie, phrase),
            address: self.key.person(&person.address, phrase),
            picked,
        };
        let _learning = self.learning.read().await;
        let total = searches::add(&self.store, search, people.into()).await?;
        self.suggestions.learn(total.map(|total| (text, total)))
    }

    /// Follows the searches and commands of all nodes. Never returns.
    pub(crate) async fn follow(self: Arc<Self>, mut since: i64) {
        let phrases = async {
            loop {
                pause(self.update_phrases(&mut since).await).await;
            }
        };
        // In a loop of its own, so that new phrases and blocks do not wait for a build.
        let index = async {
            loop {
                pause(self.update_index().await).await;
            }
        };
        tokio::join!(phrases, index);
    }

    async fn update_phrases(&self, since: &mut i64) -> Result<(), Error> {
        self.update_blocks().await?;
        let (now, _learning) = (self.store.now().await?, self.learning.read().await);
        self.suggestions.learn(phrases::changed(&self.store, now.min(*since)).await?)?;
        *since = now;
        Ok(())
    }

    /// Reads the blocks if there was a command, and returns the version.
    async fn update_blocks(&self) -> Result<i64, Error> {
        let mut blocked = self.blocked.lock().await;
        let version = commands::version(&self.store).await?;
        if *blocked != Some(version) {
            let blocks = commands::blocks(&self.store).await?;
            self.suggestions.set_blocks(Blocks::new(self.key.clone(), blocks));
            *blocked = Some(version);
        }
        Ok(version)
    }

    /// Builds a new index if there was a command, or if the index is old. Answers do not wait for it.
    pub(crate) async fn update_index(&self) -> Result<(), Error> {
        let mut built = self.built.lock().await;
        let version = self.update_blocks().await?;
        let is_current =
            built.is_some_and(|(built, at)| built == version && at.elapsed() < REBUILD);
        if is_current && self.suggestions.changes() <= MAX_CHANGES {
            return Ok(());
        }
        searches::expire(&self.store).await?;
        let now = self.store.now().await?;
        let mut searches = phrases::popularity(&self.store).await?;
        let hidden = searches.extract_if(.., |(text, ..)| self.is_hidden(text));
        for phrase in hidden.map(|(text, ..)| self.key.hash(&text)).collect::<HashSet<_>>() {
            phrases::withdraw(&self.store, phrase).await?;
        }
        let (list, blocks) = (self.options.words.clone(), self.suggestions.blocks());
        let task = move || index::build(list.as_deref(), searches, &blocks, now);
        let indexes = spawn_blocking(task).await??;
        tracing::info!(phrases = indexes.phrases.len(), "built the index");

        let _replacing = self.learning.write().await;
        let meanwhile = phrases::changed(&self.store, now).await?;
        self.suggestions.replace(indexes)?;
        *built = Some((version, Instant::now()));
        self.suggestions.learn(meanwhile)
    }

    fn is_hidden(&self, text: &str) -> bool {
        text::is_private(text) || self.suggestions.blocks().hides(text)
    }
}

/// Waits until the next update.
async fn pause(result: Result<(), Error>) {
    if let Err(error) = &result {
        tracing::warn!(%error, "the suggestions are out of date");
    }
    sleep(if result.is_ok() { PERIOD } else { PAUSE }).await;
}
