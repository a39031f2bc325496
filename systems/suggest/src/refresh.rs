//! Nodes share only the database, which they poll for new phrases and commands.
//!
//! An operator's command, such as blocking a phrase, reaches the nodes by increasing a version in
//! the database. A node that sees a new version reloads the blocklist, which applies immediately,
//! and then builds a new index. After startup, only the loops in this file reload and build, so
//! they need no lock. The request handler for a command just wakes the loops and waits for the
//! result. Polling continues during a build, and other requests never wait for a poll or a build.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use common::db::Db;
use common::metrics::register;
use common::{Error, disk};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use voussoir::trie::Nanos;

use crate::blocklist::Blocklist;
use crate::db;
use crate::db::state::Version;
use crate::index::{self, Learned};
use crate::options::Options;
use crate::secret::{PhraseId, Secret};
use crate::suggestions::Suggestions;

/// A polling schedule. A phrase's row may be committed some time after the timestamp that it
/// contains. To avoid missing such rows, each poll starts reading `overlap_ms` before the time of
/// the previous poll.
struct Poll {
    interval: Duration,
    overlap_ms: i64,
}

const FAST_POLL: Poll = Poll { interval: Duration::from_millis(250), overlap_ms: 2_000 };

/// A second poll that catches slow commits. Its overlap is long enough to cover the timeouts that a
/// transaction has between writing a phrase and committing. Rereading that much in every
/// `FAST_POLL` would be too expensive.
const SLOW_POLL: Poll = Poll { interval: Duration::from_secs(5), overlap_ms: 16_000 };

/// The pause after a failure.
const PAUSE: Duration = Duration::from_secs(2);

/// The age at which an index is replaced.
const MAX_AGE: Duration = Duration::from_mins(15);

/// The number of changed phrases above which an index is replaced early, because changes slow down
/// queries.
const MAX_CHANGES: usize = 10_000;

/// How long an operator's command, such as blocking a phrase, waits for the index to be rebuilt.
const BUILD_TIMEOUT: Duration = Duration::from_secs(25);

pub(crate) struct Refresh {
    db: Db,
    secret: Secret,
    suggestions: Arc<Suggestions>,
    words: Option<PathBuf>,
    /// The database's time just before the first index was read.
    started_at: i64,
    poll_now: Notify,
    polled: Notify,
    last_build: watch::Sender<Build>,
    failures: Counter,
}

/// An attempt to build an index.
#[derive(Clone)]
struct Build {
    version: Version,
    ended: Instant,
    error: Option<String>,
}

impl Refresh {
    /// Builds the first index.
    pub(crate) async fn open(
        db: &Db,
        secret: &Secret,
        suggestions: &Arc<Suggestions>,
        options: &Options,
        registry: &mut Registry,
    ) -> Result<Self, Error> {
        let metrics = registry.sub_registry_with_prefix("suggest");
        let none = Build { version: Version::NONE, ended: Instant::now(), error: None };

        let refresh = Self {
            db: db.clone(),
            secret: secret.clone(),
            suggestions: Arc::clone(suggestions),
            words: options.words.clone(),
            started_at: db.now().await?,
            poll_now: Notify::new(),
            polled: Notify::new(),
            last_build: watch::Sender::new(none),
            failures: register(metrics, "refresh_failures", "Polls and index builds that failed"),
        };

        refresh.poll_blocklist().await?;
        refresh.build_if_due().await?;
        Ok(refresh)
    }

    /// Keeps this node up to date with the searches and commands from all nodes. Never returns.
    pub(crate) async fn run(&self) {
        tokio::join!(
            self.follow_commands(),
            self.follow_phrases(FAST_POLL),
            self.follow_phrases(SLOW_POLL),
            self.keep_building(),
        );
    }

    /// Waits until this node's suggestions reflect all operator commands so far.
    pub(crate) async fn catch_up(&self) -> Result<(), Error> {
        let version = db::state::version(&self.db).await?;
        self.poll_now.notify_one();

        let mut builds = self.last_build.subscribe();
        let build = timeout(BUILD_TIMEOUT, builds.wait_for(|build| build.version >= version)).await;
        let error = build.map_err(|_| "the new index is not ready yet")??.error.clone();
        error.map_or(Ok(()), |error| Err(error.into()))
    }

    async fn follow_commands(&self) {
        loop {
            match self.poll_blocklist().await {
                Ok(()) => self.polled.notify_one(),
                Err(error) => self.back_off(error).await,
            }
            _ = timeout(FAST_POLL.interval, self.poll_now.notified()).await;
        }
    }

    async fn follow_phrases(&self, poll: Poll) {
        let mut last = self.started_at;
        loop {
            sleep(poll.interval).await;
            match self.poll_phrases(last, poll.overlap_ms).await {
                Ok(now) => last = now,
                Err(error) => self.back_off(error).await,
            }
        }
    }

    async fn keep_building(&self) {
        loop {
            self.polled.notified().await;
            if let Err(error) = self.build_if_due().await {
                self.back_off(error).await;
            }
        }
    }

    async fn back_off(&self, error: Error) {
        self.failures.inc();
        tracing::warn!(%error, "the suggestions are out of date");
        sleep(PAUSE).await;
    }

    async fn poll_blocklist(&self) -> Result<(), Error> {
        // Reload on any change of the version, not just an increase, because a failover can lose
        // commands and so lower the version.
        let version = db::state::version(&self.db).await?;
        if version != self.suggestions.blocklist().version {
            let blocks = db::blocks::all(&self.db).await?;
            self.suggestions.set_blocklist(Blocklist::new(&self.secret, version, &blocks));
        }
        Ok(())
    }

    /// Learns the phrases that have changed since the `last` poll, and returns the time of this
    /// poll.
    async fn poll_phrases(&self, last: i64, overlap_ms: i64) -> Result<i64, Error> {
        let now = self.db.now().await?;
        // Start from the earlier of the two times, in case the clock has been set back.
        let since = last.min(now) - overlap_ms;

        self.suggestions.learn(db::phrases::changed(&self.db, since).await?)?;
        Ok(now)
    }

    async fn build_if_due(&self) -> Result<(), Error> {
        let blocklist = self.suggestions.blocklist();
        let version = blocklist.version;
        let last = self.last_build.borrow().clone();

        let is_current = last.version == version && last.error.is_none();
        let is_worn = last.ended.elapsed() > MAX_AGE || self.suggestions.changes() > MAX_CHANGES;
        if is_current && !is_worn {
            return Ok(());
        }

        let result = self.build(blocklist).await;
        let error = result.as_ref().err().map(ToString::to_string);
        self.last_build.send_replace(Build { version, ended: Instant::now(), error });
        result
    }

    async fn build(&self, blocklist: Arc<Blocklist>) -> Result<(), Error> {
        self.suggestions.begin_build();
        let now = index::time(self.db.now().await?);
        let learned = self.read_phrases(&blocklist, now).await?;

        let words = self.words.clone();
        let suggestions = Arc::clone(&self.suggestions);
        let build = move || {
            let indexes = index::build(words.as_deref(), &learned, &blocklist, now)?;
            tracing::info!(phrases = indexes.phrases.len(), "built the index");
            suggestions.replace(indexes)
        };
        spawn_blocking(build).await?
    }

    /// Returns the phrases that may be suggested. Deletes the stored text of the other phrases,
    /// such as blocked ones.
    async fn read_phrases(&self, blocklist: &Blocklist, now: Nanos) -> Result<Vec<Learned>, Error> {
        let mut learned = Vec::new();
        let mut start = Some(PhraseId(i64::MIN));

        while let Some(first) = start {
            let page = db::phrases::popularity(&self.db, first).await?;
            start = page.last().and_then(|last| last.phrase.0.checked_add(1)).map(PhraseId);

            let mut withdrawn = Vec::new();
            for phrase in page {
                if !phrase.hours.is_empty() && blocklist.admits(&phrase.text) {
                    learned.push(Learned::new(phrase, now));
                } else {
                    withdrawn.push(phrase.phrase);
                }
            }
            if !withdrawn.is_empty() {
                disk::with_reserve(db::phrases::withdraw_all(&self.db, &withdrawn)).await?;
            }
        }
        Ok(learned)
    }
}
