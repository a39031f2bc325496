//! What happens to a search, and how the nodes stay up to date.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use service::Error;
use service::channel::{Channel, Message};
use service::store::StoreError;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use voussoir::tower::{ClientSource, TrustedProxies};

use crate::Options;
use crate::key::Key;
use crate::store::{PICKED, TYPED, Tables};
use crate::suggestions::{FOLD, Suggestions, build};

/// The time after which a node builds its index again.
const REBUILD: Duration = Duration::from_secs(15 * 60);

/// The number of new or changed phrases after which a node does not wait, because they slow down answers.
const MAX_CHANGES: usize = 10_000;

/// The longest phrase that is stored, in characters.
const MAX_LEN: usize = 100;

/// The message about a change of the blocked phrases. All others ask for a new index.
const BLOCKED: &str = "blocked";

/// A node of the system.
pub(crate) struct App {
    pub(crate) key: Key,
    pub(crate) suggestions: Suggestions,
    pub(crate) clients: ClientSource,
    tables: Tables,
    channel: Channel,
    /// The message with which this node, and no other, asks for new indexes.
    rebuild: String,
    people: u32,
    words: Option<PathBuf>,
    /// Held during a rebuild. Otherwise, an older index could replace a newer one.
    rebuilding: Mutex<()>,
    /// Held while the blocked phrases are read, for the same reason.
    blocking: Mutex<()>,
}

impl App {
    /// Opens the database, and builds the first index.
    pub(crate) async fn open(options: &Options) -> Result<Arc<Self>, Error> {
        let key = Key::open(options)?;
        let proxies = TrustedProxies::networks(options.trust.iter().copied());
        let redis = options.service.redis.as_deref();
        let app = Self {
            tables: Tables::open(&options.service.store("suggest")?, key.hash("key")).await?,
            key,
            suggestions: Suggestions::new()?,
            clients: ClientSource::new(proxies),
            channel: Channel::open(redis, "suggest")?,
            rebuild: format!("rebuild {:016x}", getrandom::u64()?),
            people: options.people,
            words: options.words.clone(),
            rebuilding: Mutex::default(),
            blocking: Mutex::default(),
        };
        app.read_blocked().await?;
        app.rebuild().await?;
        Ok(Arc::new(app))
    }

    /// Stores what a person has searched for, and returns when it is on the disk.
    pub(crate) async fn add(
        &self,
        text: &str,
        person: &str,
        picked: bool,
    ) -> Result<(), StoreError> {
        let text = text.to_lowercase().replace(char::is_control, " ");
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        if text.is_empty() || text.chars().count() > MAX_LEN {
            return Ok(());
        }
        let suggester = &self.suggestions.suggester;
        // A phrase that is already suggested is not a secret.
        let is_known = suggester.reader().get(&text).is_some();
        let people = if is_known { 0 } else { self.people.into() };
        // Together with the phrase, so that nobody can connect the searches of a person.
        let person = self.key.hash(&format!("{person} {text}"));
        let phrase = self.key.hash(&text);
        if self.tables.add(text.clone(), phrase, person, picked, people).await? {
            // The next index contains the exact weight.
            let weight = if picked { PICKED } else { TYPED };
            // Fails only if the text is too long.
            let _ = suggester.increase(&text, weight.cast_unsigned());
        }
        Ok(())
    }

    /// Blocks a phrase on all nodes, or allows it again.
    pub(crate) async fn block(&self, phrase: &str, blocked: bool) -> Result<(), Error> {
        self.tables.block(FOLD.fold(phrase.trim()), blocked).await?;
        self.read_blocked().await?;
        self.channel.send(BLOCKED).await
    }

    async fn read_blocked(&self) -> Result<(), Error> {
        let _reading = self.blocking.lock().await;
        self.suggestions.set_blocked(self.tables.blocked().await?);
        Ok(())
    }

    /// Builds a new index on all nodes, and returns when this node uses it.
    pub(crate) async fn rebuild_all(&self) -> Result<(), Error> {
        self.rebuild().await?;
        self.channel.send(&self.rebuild).await
    }

    /// Builds a new index from all searches, and replaces the current one. Requests do not wait for it.
    async fn rebuild(&self) -> Result<(), Error> {
        let _rebuilding = self.rebuilding.lock().await;
        let suggester = &self.suggestions.suggester;
        // Searches that are stored from now on may not be in the new index.
        let epoch = suggester.reader().epoch();
        let searches = self.tables.popularity().await?;
        let words = self.words.clone();
        let index = spawn_blocking(move || build(words.as_deref(), searches)).await??;
        tracing::info!(phrases = index.len(), "built the index");
        Ok(suggester.swap(index, epoch)?)
    }

    /// Rebuilds the index regularly, and follows the other nodes. Never returns.
    pub(crate) async fn follow(self: Arc<Self>) {
        let listen = self.channel.listen(|message| {
            let app = Arc::clone(&self);
            tokio::spawn(async move {
                let result = match message {
                    Message::Text(text) if text == app.rebuild => Ok(()),
                    Message::Text(text) if text != BLOCKED => app.rebuild().await,
                    _ => app.read_blocked().await,
                };
                warn(result);
            });
        });
        let rebuild = async {
            let mut built = Instant::now();
            loop {
                tokio::time::sleep(Duration::from_secs(1)).await;
                let changes = self.suggestions.suggester.reader().changes();
                if built.elapsed() > REBUILD || changes > MAX_CHANGES {
                    warn(self.rebuild().await.and(self.read_blocked().await));
                    built = Instant::now();
                }
            }
        };
        tokio::join!(listen, rebuild);
    }
}

fn warn(result: Result<(), Error>) {
    if let Err(error) = result {
        tracing::warn!(%error, "the suggestions are out of date");
    }
}
