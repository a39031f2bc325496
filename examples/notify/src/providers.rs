//! The providers of all channels. If one fails or is busy, the next one has its turn.

mod config;
mod error;
mod provider;
mod signature;
mod smtp;
mod webhook;

use std::path::Path;

use service::Error;
use service::jobs::Work;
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
    pub(crate) fn work(&self, channel: Channel) -> Work {
        // Providers that hang cannot occupy all workers.
        let workers = 32 + self.of(channel).map(|provider| provider.concurrency).sum::<usize>();
        // Each call has a timeout, and waiting for a slow pace is not a failure.
        let timeout = std::time::Duration::from_secs(3600);
        Work {
            workers,
            timeout,
            backoff: self.backoff.clone(),
            attempts: self.attempts,
            ..Work::default()
        }
    }

    /// Returns the name of the first provider that takes the message.
    pub(crate) async fn send(&self, delivery: &Delivery, to: &str) -> Result<String, SendError> {
        let (mut errors, mut is_busy) = (Vec::new(), false);
        for provider in self.of(delivery.channel) {
            match provider.send(delivery, to).await {
                Ok(()) => return Ok(provider.name.clone()),
                Err(SendError::UnknownAddress) => return Err(SendError::UnknownAddress),
                Err(SendError::Busy) => is_busy = true,
                Err(error) => errors.push(format!("{}: {error}", provider.name)),
            }
        }
        Err(if is_busy { SendError::Busy } else { SendError::Failed(errors.join("; ")) })
    }
}
