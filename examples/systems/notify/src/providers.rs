//! The providers of all channels. If one fails or is busy, the next one has its turn.

mod config;
mod error;
mod provider;
mod signature;
mod smtp;
mod webhook;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use common::Error;
use common::jobs::QueueOptions;
use voussoir::breaker::Backoff;

use self::config::Config;
pub(crate) use self::error::SendError;
pub(crate) use self::provider::Provider;
use crate::delivery::{Channel, Delivery};

pub(crate) struct Providers {
    pub(crate) all: Vec<Provider>,
    backoff: Backoff,
    attempts: u32,
}

/// The providers that have failed for one message, by name. While the message waits for a busy provider, it
/// calls them again only after the pauses of the backoff.
pub(crate) type Failures = BTreeMap<String, Failure>;

pub(crate) struct Failure {
    error: SendError,
    count: u32,
    at: Instant,
    pause: Duration,
}

impl Providers {
    /// Reads a file, or creates the demo providers.
    pub(crate) fn read(file: Option<&Path>) -> Result<Self, Error> {
        let Some(file) = file else {
            tracing::warn!("without --providers, messages appear on the page but are not sent");
            return Self::parse(include_str!("providers/demo.toml"));
        };
        let text = std::fs::read_to_string(file).map_err(Error::from);
        let providers = text.and_then(|text| Self::parse(&text));
        providers.map_err(|error| format!("cannot use {}: {error}", file.display()).into())
    }

    fn parse(text: &str) -> Result<Self, Error> {
        let Config { backoff, attempts, provider: configs } = toml::from_str(text)?;
        let mut providers = Self { all: Vec::new(), backoff, attempts: attempts.get() };
        for config in configs {
            let name = config.name.clone();
            if providers.named(&name).is_some() {
                return Err(format!("two providers have the name {name:?}").into());
            }
            let provider =
                Provider::new(config).map_err(|error| format!("provider {name:?}: {error}"));
            providers.all.push(provider?);
        }
        Ok(providers)
    }

    pub(crate) fn named(&self, name: &str) -> Option<&Provider> {
        self.all.iter().find(|provider| provider.name == name)
    }

    pub(crate) fn of(&self, channel: Channel) -> impl Iterator<Item = &Provider> {
        self.all.iter().filter(move |provider| provider.channel == channel)
    }

    /// Returns the options for the queues of a channel.
    pub(crate) fn work(&self, channel: Channel) -> QueueOptions {
        // Providers that hang cannot occupy all workers.
        let workers = 32 + self.of(channel).map(|provider| provider.concurrency).sum::<usize>();
        // Each call has a timeout, and waiting for a low rate limit is not a failure.
        let timeout = Duration::from_secs(3600);
        QueueOptions {
            workers,
            timeout,
            backoff: self.backoff.clone(),
            attempts: self.attempts,
            ..QueueOptions::default()
        }
    }

    /// Returns the name of the first provider that takes the message.
    pub(crate) async fn send(
        &self,
        delivery: &Delivery,
        to: &str,
        failures: &mut Failures,
    ) -> Result<String, SendError> {
        let start = tokio::time::Instant::now();
        let mut is_busy = false;
        for provider in self.of(delivery.channel) {
            let last = failures.get(&provider.name);
            if last.is_some_and(|last| last.at.elapsed() < last.pause) {
                continue;
            }
            match provider.send(delivery, to).await {
                Ok(()) => return Ok(provider.name.clone()),
                Err(SendError::UnknownAddress) => return Err(SendError::UnknownAddress),
                Err(SendError::Busy) => is_busy = true,
                Err(error) => {
                    let count = last.map_or(1, |last| last.count + 1);
                    let (at, pause) = (Instant::now(), self.backoff.delay(count));
                    failures.insert(provider.name.clone(), Failure { error, count, at, pause });
                }
            }
        }
        if is_busy {
            // A rate limit rejects a message immediately if its wait would be too long, and the caller asks again.
            tokio::time::sleep_until(start + provider::MAX_WAIT).await;
            return Err(SendError::Busy);
        }
        let errors =
            failures.iter().map(|(name, Failure { error, .. })| format!("{name}: {error}"));
        Err(SendError::Failed(errors.collect::<Vec<_>>().join("; ")))
    }
}
