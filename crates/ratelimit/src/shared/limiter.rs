use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt::{self, Display, Write};
use core::hash::{BuildHasher, Hasher};
use std::hash::{DefaultHasher, RandomState};

use smallvec::SmallVec;
use voussoir_core::internal::ReadClock;
use voussoir_core::{ConfigError, SystemClock};

use super::engine::{Engine, Target};
#[cfg(feature = "http")]
use super::local::LocalLimit;
use super::local::{AnyClock, WhenDown};
use super::store::{LimitStore, StoreEntry};
use super::stored_limit::StoredLimit;
use crate::decision::Decision;
use crate::limit::Limit;

/// A rate limiter whose keys are counted by several processes together.
///
/// Its clones share everything. See the [module page](super) for an example.
pub struct SharedLimiter<S> {
    shared: Arc<Shared<S>>,
}

pub(super) struct Shared<S> {
    engine: Engine<S>,
    prefix: String,
    hasher: RandomState,
}

type Targets = SmallVec<[Target; 4]>;

impl<S: LimitStore> SharedLimiter<S> {
    /// Creates a builder for a limiter with one limit.
    pub fn builder(store: S, limit: impl Into<Limit>) -> SharedLimiterBuilder<S> {
        SharedLimiterBuilder {
            store,
            limits: Vec::from([limit.into()]),
            prefix: "limit".to_owned(),
            when_down: WhenDown::Allow,
            prepaid: None,
            max_remembered_keys: 100_000,
            clock: Arc::new(SystemClock),
        }
    }

    /// Decides on a request of cost 1 for `key`, and counts it if it is allowed.
    ///
    /// Keys with the same text are the same key.
    pub async fn check<Q: Display + ?Sized>(&self, key: &Q) -> Decision {
        self.check_n(key, 1).await
    }

    /// Decides on a request of cost `n` for `key`, and counts it if it is allowed.
    ///
    /// If you drop the future, the request may have been counted.
    pub async fn check_n<Q: Display + ?Sized>(&self, key: &Q, n: u32) -> Decision {
        match self.begin(key, n) {
            Ok(decision) => decision,
            Err(answer) => answer.await,
        }
    }

    /// Decides at once if possible. Otherwise, returns a future that asks the store.
    pub(super) fn begin<Q: Display + ?Sized>(
        &self,
        key: &Q,
        n: u32,
    ) -> Result<Decision, impl Future<Output = Decision> + Send + 'static> {
        let targets = self.targets(key);
        if let Some(decision) = self.shared.engine.decide_at_once(&targets, n) {
            return Ok(decision);
        }
        let (shared, entries) = (Arc::clone(&self.shared), self.entries(key));
        Err(async move { shared.engine.check(&targets, &entries, n).await })
    }

    #[cfg(feature = "http")]
    pub(super) fn limits(&self) -> &[LocalLimit] {
        self.shared.engine.limits()
    }

    /// Forgets all requests of `key`.
    ///
    /// Other processes can deny the key until the state that they remember has run out. They can also
    /// still spend the tokens that they have taken in advance.
    ///
    /// # Errors
    ///
    /// Returns the error of the store.
    pub async fn reset<Q: Display + ?Sized>(&self, key: &Q) -> Result<(), S::Error> {
        self.shared.engine.reset(&self.targets(key), &self.entries(key)).await
    }

    fn targets<Q: Display + ?Sized>(&self, key: &Q) -> Targets {
        // Not `Hash`, which can differ for keys with the same text, such as an `IpAddr` and a `String`.
        let mut hasher = TextHasher(self.shared.hasher.build_hasher());
        let _ = write!(hasher, "{key}"); // never fails
        let hash = hasher.0.finish();
        (0..self.shared.engine.limits().len()).map(|limit| Target { limit, hash }).collect()
    }

    fn entries<Q: Display + ?Sized>(&self, key: &Q) -> Vec<StoreEntry> {
        let entry = |limit: StoredLimit| {
            // The braces put all limits of a key on the same node of a Redis Cluster, which ignores them
            // if they are empty.
            let key = format!("{}:{{:{key}}}:{}", self.shared.prefix, limit.limit());
            StoreEntry::new(key, limit)
        };
        self.shared.engine.limits().iter().map(|limit| entry(limit.limit())).collect()
    }
}

impl<S> Clone for SharedLimiter<S> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared) }
    }
}

impl<S> fmt::Debug for SharedLimiter<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedLimiter").field("prefix", &self.shared.prefix).finish_non_exhaustive()
    }
}

/// A builder for a [`SharedLimiter`].
#[derive(Clone)]
#[must_use]
pub struct SharedLimiterBuilder<S> {
    store: S,
    limits: Vec<Limit>,
    prefix: String,
    when_down: WhenDown,
    prepaid: Option<(u32, u32)>,
    max_remembered_keys: usize,
    clock: AnyClock,
}

impl<S> fmt::Debug for SharedLimiterBuilder<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedLimiterBuilder")
            .field("prefix", &self.prefix)
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}

impl<S: LimitStore> SharedLimiterBuilder<S> {
    /// Adds a limit. A request is counted by all limits or by none.
    pub fn and(mut self, limit: impl Into<Limit>) -> Self {
        self.limits.push(limit.into());
        self
    }

    /// Sets the beginning of all keys in the store, by default `limit`. Limiters with the same prefix
    /// and limit count together.
    pub fn prefix(self, prefix: impl Into<String>) -> Self {
        Self { prefix: prefix.into(), ..self }
    }

    /// Sets what happens while the store does not answer. By default, all requests are allowed.
    pub fn when_down(self, when_down: WhenDown) -> Self {
        Self { when_down, ..self }
    }

    /// Takes up to `tokens` tokens of a key from the store at once, and spends them without asking.
    ///
    /// `nodes` is the largest number of processes that share the limit. Together they never allow more
    /// than the limit, but up to `nodes` × `tokens` less at a time. The figures of a decision describe
    /// the tokens in the store. It needs a token bucket with a burst above `nodes` × `tokens`, or a fixed
    /// window of at least as many requests. Processes count together only if they have the same `nodes` and
    /// `tokens`.
    pub fn prepaid(self, nodes: u32, tokens: u32) -> Self {
        Self { prepaid: Some((nodes, tokens)), ..self }
    }

    /// Sets how many keys this process remembers for each limit, by default 100,000.
    pub fn max_remembered_keys(self, max_remembered_keys: usize) -> Self {
        Self { max_remembered_keys, ..self }
    }

    /// Sets the clock with which this process measures how long ago the store answered.
    pub fn clock(self, clock: impl ReadClock + Send + Sync + 'static) -> Self {
        Self { clock: Arc::new(clock), ..self }
    }

    /// Creates the limiter.
    ///
    /// # Errors
    ///
    /// Returns the option that is wrong and the values that it accepts.
    pub fn build(self) -> Result<SharedLimiter<S>, ConfigError> {
        check_prefix(&self.prefix)?;
        // They would share a state, in which each request counts twice.
        if let Some((_, limit)) = self
            .limits
            .iter()
            .enumerate()
            .find(|(index, limit)| self.limits[..*index].contains(limit))
        {
            return Err(ConfigError::new("limits", limit, "each limit once"));
        }
        let limit = |limit| Ok((StoredLimit::new(limit)?, self.when_down));
        let limits = self.limits.into_iter().map(limit).collect::<Result<Vec<_>, _>>()?;
        let engine =
            Engine::new(self.store, limits, self.max_remembered_keys, self.prepaid, self.clock)?;
        let shared = Shared { engine, prefix: self.prefix, hasher: RandomState::new() };
        Ok(SharedLimiter { shared: Arc::new(shared) })
    }
}

/// Hashes a text, in whichever parts it is written.
struct TextHasher(DefaultHasher);

impl Write for TextHasher {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.write(text.as_bytes());
        Ok(())
    }
}

/// Rejects the braces with which Redis Cluster marks the part of a key that chooses the node.
pub(super) fn check_prefix(prefix: &str) -> Result<(), ConfigError> {
    if prefix.is_empty() || prefix.contains(['{', '}']) {
        return Err(ConfigError::new("prefix", format!("{prefix:?}"), "a text without braces"));
    }
    Ok(())
}
